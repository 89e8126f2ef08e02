// @ts-check
// The switch of a flag. Turning it off needs no dry run, precondition or reason.

import { path } from '../api.js';
import { h } from '../dom.js';
import { sorted } from '../store.js';
import { servedFirst, summary } from '../words.js';
import { button } from './controls.js';
import { notice } from './layout.js';
import { act, reviewButton } from './review.js';
/** @import { Item, Json, Page } from '../store.js' */

/** @type {(page: Page, env: string, flag: Item, policies: Map<string, Item>) => HTMLElement} */
export const flagSwitch = (page, env, { key, value }, policies) => {
  const policy = policies.get(key)?.value;
  const isOn = policy?.enabled === true;
  return button(isOn ? 'On' : 'Off', () => {
    const needsIt = (/** @type {Json} */ one) => one.flag === key;
    const dependents = sorted(policies).filter((other) => other.value.prerequisites?.some(needsIt)).map((other) => other.key);
    const serves = policy ? summary(policy) : `${servedFirst(/** @type {any} */ (value))} to all subjects, because it has no targeting yet`;
    const label = isOn ? 'Turn off' : 'Turn on';
    return act(page, env, `${path('environments', env, 'flags', key)}:${isOn ? 'disable' : 'enable'}`, {
      title: `${label} ${key} in ${env}?`,
      about: [
        h('p', null, isOn ? `All subjects will get the variant "${value.off_variant}".` : `It will serve: ${serves}.`),
        dependents.length > 0 && notice(`It is a prerequisite of ${dependents.join(', ')}.`),
      ],
      label,
      danger: isOn,
    });
  }, { role: 'switch', class: 'switch', 'aria-checked': String(isOn), 'aria-label': `${key} in ${env}`, disabled: value.archived === true });
};

/** @type {(page: Page, flag: Item) => HTMLElement} */
export const archiveButton = (page, { key, value }) => reviewButton(page, value.archived ? 'Restore' : 'Archive', () => (
  { draft: { object: { kind: 'flag', key }, base: value, value: { ...value, archived: !value.archived } } }
));
