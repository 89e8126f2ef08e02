// @ts-check
// Who gains and who loses by a change, and whom it fails to reach, as the node found them.

import { capitalized, h } from '../dom.js';
import { hint, table } from './layout.js';
/** @import { FlagMovers, MovedGroup, Movers, UnreachedSubjects } from '../openapi.js' */

/** @typedef {(flag: FlagMovers, subjects: UnreachedSubjects) => unknown} MoveButton */

/** Further flags are one click away. */
const OPEN_MAX = 5;

/** @param {MovedGroup} group */
const cells = ({ direction, change, share, was, now, example }) => [h('b', { class: direction }, change), share, was, now, h('code', null, example)];

/** @param {FlagMovers} flag @param {UnreachedSubjects} subjects @param {MoveButton} [moveButton] */
const unreachedView = (flag, subjects, moveButton) => [
  h('p', null, `${capitalized(subjects.title)}:`),
  table(['Result', 'Share of group', 'Decided by', 'Example'], subjects.groups.map(({ result, share, by, example }) => [h('b', null, result), share, by, h('code', null, example)])),
  subjects.move_to && (moveButton?.(flag, subjects) || hint(`To reach them, move the rule to position ${subjects.move_to}.`)),
];

/** @param {Movers | undefined} movers @param {MoveButton} [moveButton] */
export function moversView(movers, moveButton) {
  const { flags = [], notes = [] } = movers ?? {};
  const views = flags.map((flag) => [
    h('h4', null, flag.title), flag.groups.length > 0 && table(['Change', 'Share of group', 'Was', 'Now', 'Example'], flag.groups.map(cells)),
    flag.unreached?.map((subjects) => unreachedView(flag, subjects, moveButton)), flag.notes.map((text) => hint(text)),
  ]);
  return h(
    'section', { class: 'movers', tabindex: 0, 'aria-label': 'Who gains and who loses' }, views.slice(0, OPEN_MAX),
    views.length > OPEN_MAX && h('details', null, h('summary', null, `${views.length - OPEN_MAX} more`), views.slice(OPEN_MAX)), notes.map((text) => hint(text)),
    flags.some(({ groups }) => groups.length > 0) && hint('A group is the subjects who go from one rule to the other, like its example. It may be only a part of either rule.'),
  );
}
