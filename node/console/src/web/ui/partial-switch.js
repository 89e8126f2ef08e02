// @ts-check
// Kill switches for some subjects.

import { path } from '../api.js';
import { conditionFields } from '../builder/rules.js';
import { fill, h, shortTime } from '../dom.js';
import { mayDisable, mayEdit } from '../session.js';
import { actorName } from './authors.js';
import { form, submit } from './controls.js';
import { card, heading, hint } from './layout.js';
import { act } from './review.js';
import { turnOff } from './switch.js';
/** @import { FlagDescription } from '../openapi.js' */
/** @import { Page } from '../store.js' */

/** The link to the page below, for those who may use it. @type {(page: Page, described: FlagDescription) => unknown} */
export const partialSwitchLink = (page, { key, project, state }) =>
  state === 'on' &&
  mayDisable(page.env, project) &&
  h('a', { href: page.link('flags', key, 'turn-off') }, 'Turn off for some');

/** The page that turns a flag off for the subjects that match some conditions. @param {Page} page @param {string} key */
export function partialSwitchPage(page, key) {
  const body = { flags: [key], when: [{ op: 'in', values: '' }] };
  const fields = h('div');
  const redraw = () => fill(fields, conditionFields(body, [], redraw));
  redraw();
  const send = async () => {
    const where = `${path('environments', page.env, 'flags')}:disable`;
    const written = await turnOff(page, page.env, where, {
      title: `Turn off ${key} for some subjects in ${page.env}?`,
      body,
      immediate: true,
    });
    if (written) location.hash = page.link('flags', key);
  };
  return [
    heading(`Turn off ${key} for some subjects`),
    hint(
      'This is a kill switch: it needs no approval, comes before targets and rules, and suspends rollouts. It ignores case.',
    ),
    form(send, card('Subjects', fields), submit('Review')),
  ];
}

/** Those that stand, each with the button that ends it. @type {(page: Page, described: FlagDescription) => unknown} */
export const partialSwitches = (page, { key, project, turned_off_for: all = [] }) =>
  all.map(({ when, condition, record: { by, at, reason } }) => {
    const end = () =>
      act(page, page.env, `${path('environments', page.env, 'flags', key)}:enable-for`, {
        title: `Turn on ${key} again where ${condition}?`,
        label: 'Turn on',
        body: { when },
      });
    const why = reason ? `: ${reason}` : '.';
    return h(
      'div',
      { class: 'partial-switch' },
      h(
        'p',
        { class: 'kill-switch' },
        `Off where ${condition}. Turned off by ${actorName(by)} on ${shortTime(at)}${why}`,
      ),
      mayEdit(page.env, project) && form(end, h('button', null, 'Turn on for them')),
    );
  });
