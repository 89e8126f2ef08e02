// @ts-check
// The audit log, one entry per change set.

import { path, read } from '../api.js';
import { problem } from '../change.js';
import { fill, h, moment } from '../dom.js';
import { button, form } from '../ui/controls.js';
import { badge, heading, hint, pagedTable, refill } from '../ui/layout.js';
import { diffLines, reviewButton } from '../ui/review.js';
/** @import { Json, Page } from '../store.js' */

/** The node's diff of one change. That of a large value is fetched on request. @type {(object: Json, version: number, isLarge: boolean) => HTMLElement} */
const diffOf = (object, version, isLarge) => {
  const place = h('div', { class: 'difference', tabindex: 0 });
  const show = async () => {
    const { items: [{ before, lines }] } = await read(path('audit'), { ...object, before: Number(version) + 1, limit: 1, diff: 'lines' });
    fill(place, before === undefined && hint('The previous value is no longer retained.'), lines.length > 0 ? diffLines(lines) : hint('No difference.'));
  };
  if (isLarge) fill(place, form(show, h('button', null, 'Show the change')));
  else show().catch((why) => fill(place, problem(why)));
  return place;
};

/** @param {Json} line */
function sentence({ kind, environment, key, op, before, after }) {
  const isSwitch = kind === 'policy' && before && after && before.enabled !== after.enabled;
  const verb = isSwitch ? `Turned ${after.enabled ? 'on' : 'off'}` : `${op[0].toUpperCase()}${op.slice(1)}d ${kind}`;
  return [`${verb} `, h('b', null, key), environment && ` in ${environment}`];
}

/** @param {Page} page @param {Json[]} lines @param {boolean} isWhole Whether they are all of their version. */
function entry(page, lines, isWhole) {
  const [{ version, updated_at: at, updated_by: by, reason, approved_by: approver, is_override: isOverride }] = lines;
  const cells = (/** @type {Json} */ { key, environment, kind, ...line }) => [
    [h('b', null, `${kind} ${key}`), diffOf({ kind, key, environment }, version, line.values_omitted)],
    !['token', 'experiment', 'pending'].includes(kind) && reviewButton(page, 'Undo', () => ({ undo: { version, key, environment } })),
  ];
  const details = h('details', null, h(
    'summary', null, sentence(lines[0]), lines.length > 1 && `, and ${lines.length - 1} more`,
    h('span', { class: 'about' }, ` · version ${version} · `, moment(at), ` by ${by}`),
    approver && badge(`${isOverride ? 'override' : 'approved'} by ${approver}`, isOverride ? 'warn' : 'yes'), reason && h('q', null, reason),
  ));
  details.addEventListener('toggle', () => details.append(h(
    'div', null, isWhole && lines.length > 1 && reviewButton(page, 'Undo all', () => ({ undo: { version } })),
    pagedTable(['Change', 'Action'], lines, cells),
  )), { once: true });
  return details;
}

/** @param {Page} page @param {Json} query @param {(line: Json) => boolean} [fits] */
export async function changeList(page, query, fits = () => true) {
  const [list, footer] = [h('div', { class: 'changes' }), h('div')];
  const newer = button('Show newer changes', () => load(), { hidden: true });
  let latest = 0;
  /** @param {string} [before] @param {boolean} [unlessReading] */
  async function load(before, unlessReading) {
    latest += 1;
    const mine = latest;
    try {
      const { items, next } = await read(path('audit'), { ...query, limit: 50, before, values: 'small' }, page.signal);
      if (mine !== latest) return;
      newer.hidden = !(unlessReading && list.querySelector('[open]'));
      if (!newer.hidden) return;
      const sets = Map.groupBy([...items].filter(fits), (line) => `${line.version} ${line.request_id} ${line.updated_by}`);
      refill(list, [before && [...list.children], [...sets.values()].map((lines) => entry(page, lines, !query.key))]);
      refill(footer, next ? button('Older changes', () => load(next)) : hint('No older changes are retained.'));
    } catch (why) {
      fill(footer, problem(why), button('Retry', () => load(before)));
    }
  }
  await load();
  page.onChange(() => load(undefined, true));
  return [newer, list, footer];
}

/** @param {Page} page */
export const historyPage = async (page) => [heading('History'), await changeList(page, {})];
