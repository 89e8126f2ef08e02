// @ts-check
// The switch of a flag. Turning it off needs no dry run, precondition or reason.

import { path } from '../api.js';
import { fill, h } from '../dom.js';
import { mayDisable, mayEdit, roleWords } from '../session.js';
import { sorted } from '../store.js';
import { button } from './controls.js';
import { describe } from './description.js';
import { unsavedNotice } from './draft.js';
import { environmentBadge, notice } from './layout.js';
import { act, reviewButton } from './review.js';
/** @import { FlagConfig, TargetingPolicy } from '../openapi.js' */
/** @import { Item, Page } from '../store.js' */

/** What turning a flag on serves. The dialog does not wait for it. @type {(page: Page, env: string, key: string) => HTMLElement} */
const forecast = (page, env, key) => {
  const element = h('p', null, '…');
  describe(page, env, [key]).then(([found]) => (found.state === 'unconfigured'
    ? `All subjects will get the variant ${found.default}, because the flag has no saved targeting.`
    : `It will serve: ${found.summary}.`
  )).catch((why) => `Cannot show what it will serve: ${why.message}`).then((text) => fill(element, text));
  return element;
};

/** Names the flags that require this one, also through others, and their projects. @param {Page} page @param {string} env @param {string} key */
export async function dependentNotices(page, env, key) {
  const [flags, policies] = await Promise.all([page.store.list('flag'), page.store.list('policy', env)]);
  const requiring = sorted(policies).filter(({ value }) => value.prerequisites?.length);
  const found = new Set([key]);
  for (const needed of found) {
    for (const other of requiring) if (other.value.prerequisites?.some(({ flag }) => flag === needed)) found.add(other.key);
  }
  const [, ...dependents] = found;
  const projectOf = (/** @type {string} */ flag) => flags.get(flag)?.value.project;
  return [...Map.groupBy(dependents, projectOf)].map(([project, keys]) => notice(
    project && project !== projectOf(key) ? `This affects project ${project}: ${key}` : 'It', ` is a prerequisite of ${keys.join(', ')}.`,
  ));
}

/** @type {(page: Page, env: string, flag: Item<FlagConfig>, policies: Map<string, Item<TargetingPolicy>>) => HTMLElement} */
const control = (page, env, { key, value }, policies) => {
  const isOn = policies.get(key)?.value.enabled === true && !value.archived;
  if (!(isOn ? mayDisable : mayEdit)(env, value.project)) {
    const title = `Turning it ${isOn ? 'off' : 'on'} needs ${roleWords('editor', env, value.project)}.`;
    return h('span', { class: `fixed-state ${isOn ? 'yes' : ''}`, title }, isOn ? 'On' : 'Off');
  }
  return button(isOn ? 'On' : 'Off', async () => {
    const label = isOn ? 'Turn off' : 'Turn on';
    return act(page, env, `${path('environments', env, 'flags', key)}:${isOn ? 'disable' : 'enable'}`, {
      title: `${label} ${key} in ${env}?`,
      about: [
        isOn ? h('p', null, `All subjects will get the variant "${policies.get(key)?.value.off_variant ?? value.off_variant}".`) : forecast(page, env, key),
        unsavedNotice(env, key),
        await dependentNotices(page, env, key),
      ],
      label,
      danger: isOn,
      urgent: isOn,
      immediate: !mayEdit(env, value.project),
    });
  }, { role: 'switch', class: 'switch', 'aria-checked': String(isOn), 'aria-label': `${key} in ${env}`, disabled: value.archived === true });
};

/** The switch and its environment. A user who may not use it sees only the state. @type {typeof control} */
export const flagSwitch = (page, env, flag, policies) => h('span', { class: 'switch-in' }, control(page, env, flag, policies), environmentBadge(page, env));

/** @type {(page: Page, flag: Item<FlagConfig>) => HTMLElement | false} */
export const archiveButton = (page, { key, value }) => mayEdit('*', value.project) && reviewButton(page, value.archived ? 'Restore' : 'Archive', () => (
  { draft: { object: { kind: 'flag', key }, base: value, value: { ...value, archived: !value.archived } } }
));
