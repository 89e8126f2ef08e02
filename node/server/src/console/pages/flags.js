// @ts-check
// The flag table, with a column per environment.

import { read } from '../api.js';
import { problem } from '../change.js';
import { counted, fill, h } from '../dom.js';
import { pretty } from '../json.js';
import { sorted } from '../store.js';
import { bulkSelection } from '../ui/bulk.js';
import { button, input } from '../ui/controls.js';
import { activityList, describedCells, killSwitch } from '../ui/description.js';
import { Filters, LABELS, labelsIn } from '../ui/filters.js';
import { badge, createLink, heading, hint, linkTo, pagedTable, refill, row } from '../ui/layout.js';
import { lackNotice, lackedCreator } from '../ui/rights.js';
import { snippet } from '../ui/snippet.js';
import { flagSwitch } from '../ui/switch.js';
/** @import { Item, Json, Page } from '../store.js' */

const STATES = [['', 'All active'], ['on', 'On'], ['off', 'Off'], ['archived', 'Archived']];

const ORDERS = [
  ['', 'Key, A to Z'], ['-key', 'Key, Z to A'], ['project', 'Project'], ['owner', 'Owner'],
  ['remove_by', 'Removal date'], ['-changed', 'Recently changed'], ['changed', 'Longest unchanged'],
];

/** @type {(flags: Map<string, Item>, policies: Map<string, Item>, filters: Filters) => Item[]} */
const matching = (flags, policies, filters) => {
  const state = filters.get('state');
  const words = filters.get('search').toLowerCase().split(' ').filter(Boolean);
  return sorted(flags).filter(({ key, value }) => {
    if (Boolean(value.archived) !== (state === 'archived') || !filters.matchesLabels(value)) return false;
    if (state === (policies.get(key)?.value.enabled ? 'off' : 'on')) return false;
    if (words.length === 0) return true;
    const text = [key, value.description, value.tags, value.project, value.owner].join(' ').toLowerCase();
    return words.every((word) => text.includes(word));
  });
};

/**
 * Sorts flags that are in the order of their keys. Those without the field come last.
 * @type {(flags: Item[], policies: Map<string, Item>, order: string) => Item[]}
 */
const ordered = (flags, policies, order) => {
  if (order === '') return flags;
  if (order === '-key') return flags.reverse();
  if (order.endsWith('changed')) {
    const changed = (/** @type {Item} */ { key, version }) => Math.max(version, policies.get(key)?.version ?? 0);
    return flags.sort((a, b) => (order === 'changed' ? 1 : -1) * (changed(a) - changed(b)));
  }
  const groups = Map.groupBy(flags, ({ value }) => value[order]);
  // `sort` puts undefined last.
  return [...groups.keys()].sort(new Intl.Collator().compare).flatMap((name) => groups.get(name) ?? []);
};

/** A flag's project, owner and removal date. @param {Json} flag */
export function ownership({ project, owner, remove_by: date }) {
  const isOverdue = date < new Date().toISOString().slice(0, 10);
  return [
    project ?? hint('No project'), owner && hint(`Owner: ${owner}`),
    date && h('p', { class: isOverdue ? 'warn' : 'about' }, isOverdue ? 'Overdue since ' : 'Remove by ', h('span', { class: 'date' }, date)),
  ];
}

/** @type {(env: string, description: Json) => unknown} */
const summaryCell = (env, description) => {
  const { state, summary } = description;
  const text = { on: `Serves: ${summary}`, off: `When on: ${summary}`, archived: 'Archived' }[String(state)];
  return [killSwitch(description, ''), hint(text ?? `No targeting. When on: ${description.default}`), activityList(env, description)];
};

/** The input of the OpenFeature CLI. It needs the token, so a plain link would not do. */
async function downloadManifest() {
  const href = URL.createObjectURL(new Blob([pretty(await read('v1/manifest'))], { type: 'application/json' }));
  h('a', { href, download: 'flags.json' }).click();
  URL.revokeObjectURL(href);
}

/** @param {Page} page */
export async function flagsPage(page) {
  const allowed = { search: null, project: null, owner: null, tag: null, no: null, state: STATES, sort: ORDERS, page: null };
  const filters = new Filters(page, 'flags', allowed);
  const [flags, here] = await Promise.all([page.store.list('flag'), page.store.list('policy', page.env)]);
  const selection = await bulkSelection(page, flags, redraw);
  const environments = [...new Set([page.env, ...page.environments.keys()])];
  const policies = new Map([[page.env, here]]);
  const definitions = () => [...flags.values()].map(({ value }) => value);
  const [controls, errors, list] = [h('div', { class: 'filters' }), h('div'), h('div')];
  const summaries = environments.map((env) => describedCells(page, env, (found) => summaryCell(env, found)));
  /** @type {(flag: Item, index: number, shown: Item[]) => unknown[]} */
  const cells = (flag, _, shown) => [
    [selection.box(flag), linkTo(page, 'flags', flag.key), ' ', flag.value.server_only && badge('server-only', 'warn'),
      [...flag.value.tags ?? []].map((tag) => badge(tag)), hint(flag.value.description)],
    ownership(flag.value),
    ...environments.map((env, at) => {
      const there = policies.get(env);
      return [there && flagSwitch(page, env, flag, there), summaries[at](flag.key, shown.map(({ key }) => key))];
    }),
  ];
  function draw() {
    const fault = filters.fault(definitions());
    const found = fault ? [] : ordered(matching(flags, here, filters), here, filters.get('sort'));
    const selectAll = selection.offer(found);
    if (fault) return fault;
    if (flags.size === 0) {
      const text = 'No flags yet. Create one, or bring yours with pennon import.';
      return [h('p', { class: 'nothing' }, text), snippet(page)];
    }
    return [
      h('div', { class: 'heading' }, hint(counted(found.length, 'flag'), ' ', filters.clearLink()), selectAll),
      found.length > 0 && pagedTable(['Flag', 'Ownership', ...environments], found, cells, filters),
    ];
  }
  function redraw() {
    refill(list, draw());
  }
  const search = input('Search', filters.get('search'), (text) => {
    filters.type('search', text);
    redraw();
  }, { type: 'search', placeholder: 'Any text' });
  let drawnLabels = '';
  function follow() {
    const labels = LABELS.map((name) => labelsIn(definitions(), name));
    // Replacing a select closes it, so that happens only when its options change.
    if (drawnLabels !== JSON.stringify(labels)) {
      refill(controls, row(
        search, LABELS.map((name, at) => filters.labelSelect(name, labels[at], redraw)),
        filters.select('Status', 'state', redraw), filters.select('Sort by', 'sort', redraw),
      ));
    }
    drawnLabels = JSON.stringify(labels);
    redraw();
  }
  page.onChange(follow);
  follow();
  const others = environments.slice(1).map(async (env) => policies.set(env, await page.store.list('policy', env)));
  if (others.length > 0) Promise.all(others).then(redraw, (why) => fill(errors, problem(why)));
  return [
    heading('Flags', createLink(page, 'flag')), lackNotice(lackedCreator(page.env), 'Editing flags'),
    controls, errors, list, row(button('Download OpenFeature manifest', downloadManifest)), selection.bar,
  ];
}
