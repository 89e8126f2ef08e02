// @ts-check
// Who gains and who loses by a change, as the node found them.

import { h } from '../dom.js';
import { hint, table } from './layout.js';
/** @import { FlagEffect, FlagMovers, MovedGroup, Movers } from '../openapi.js' */

/** Further flags are one click away. */
const OPEN_MAX = 5;

/** @param {MovedGroup} group */
const cells = ({ direction, change, share, was, now, example }) => [h('b', { class: direction }, change), share, was, now, h('code', null, example)];

/** @param {FlagMovers} flag */
const flagView = ({ title, groups, notes }) => [
  h('h4', null, title), groups.length > 0 && table(['Change', 'Share of group', 'Was', 'Now', 'Example'], groups.map(cells)), notes.map((text) => hint(text)),
];

/** During an upgrade, a node of 0.5.0 may respond, which has only `effects`. @param {Movers | undefined} movers @param {FlagEffect[]} effects */
export function moversView(movers, effects) {
  const { flags, notes } = movers ?? { flags: [], notes: effects.flatMap(({ lines }) => lines) };
  const rest = flags.slice(OPEN_MAX);
  return h(
    'section', { class: 'movers', tabindex: 0, 'aria-label': 'Who gains and who loses' }, flags.slice(0, OPEN_MAX).map(flagView),
    rest.length > 0 && h('details', null, h('summary', null, `${rest.length} more`), rest.map(flagView)), notes.map((text) => hint(text)),
    flags.some(({ groups }) => groups.length > 0) && hint('A group is the subjects who go from one rule to the other, like its example. It may be only a part of either rule.'),
  );
}
