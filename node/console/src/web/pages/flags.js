// @ts-check
// The flag table: the selected environment in full, and the state in the others.

import { read } from '../api.js';
import { problem } from '../change.js';
import { download, address, counted, fill, h, inLocalTime } from '../dom.js';
import { pretty } from '../json.js';
import { sorted } from '../store.js';
import { bulkSelection } from '../ui/bulk.js';
import { button, input } from '../ui/controls.js';
import { activityList, describe, describedCells, descriptions, killSwitch } from '../ui/description.js';
import { Filters, LABELS, labelsIn } from '../ui/filters.js';
import { badge, createLink, heading, hint, linkTo, pagedTable, refill, row } from '../ui/layout.js';
import { sparkline } from '../ui/plots.js';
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

/** @param {{reads?: number[]}} description */
function readsCell({ reads = [] }) {
  const total = reads.reduce((sum, count) => sum + count, 0);
  return total > 0 ? [sparkline(reads), hint(total.toLocaleString())] : hint('None');
}

/** A link to the flag in another environment, which shows its state there. @type {(flag: Item, env: string, policy?: Item) => HTMLElement} */
const stateLink = ({ key, value }, env, policy) => {
  const state = (!policy && 'no targeting') || (policy?.value.enabled && !value.archived ? 'on' : 'off');
  return h('a', { href: address(env, 'flags', key), class: `elsewhere ${state === 'on' ? 'on' : ''} ${policy ? '' : 'absent'}`, title: `${env}: ${state}`, 'aria-label': `${env}: ${state}` }, env);
};

/** The input of the OpenFeature CLI. It needs the token, so a plain link would not do. */
const downloadManifest = async () => download('flags.json', pretty(await read('v1/manifest')));

/** @param {Page} page */
export async function flagsPage(page) {
  const allowed = { search: null, project: null, owner: null, tag: null, no: null, state: STATES, sort: ORDERS, page: null };
  const filters = new Filters(page, 'flags', allowed);
  const [flags, here] = await Promise.all([page.store.list('flag'), page.store.list('policy', page.env)]);
  const selection = await bulkSelection(page, flags, redraw);
  const others = [...page.environments.keys()].filter((env) => env !== page.env);
  /** @type {Map<string, Map<string, Item>>} */
  const elsewhere = new Map();
  const definitions = () => [...flags.values()].map(({ value }) => value);
  const [controls, errors, list, gaps] = [h('div', { class: 'filters' }), h('div'), h('div', { class: 'flag-list' }), h('div')];
  const summary = describedCells(page, (keys) => describe(page, page.env, keys), (found) => summaryCell(page.env, found));
  const reads = describedCells(page, async (keys) => {
    const found = await descriptions(page, page.env, keys, { with_reads: true });
    fill(gaps, found.gaps && hint(`The reads may be too low: ${inLocalTime(found.gaps.join('; '))}.`));
    return found.items;
  }, readsCell);
  const columns = ['Flag', 'Ownership', page.env, 'Reads in 30 minutes', ...others.length > 0 ? ['Other environments'] : []];
  /** @type {(flag: Item, index: number, shown: Item[]) => unknown[]} */
  const cells = (flag, _, shown) => {
    const keys = shown.map(({ key }) => key);
    return [
      [selection.box(flag), linkTo(page, 'flags', flag.key), ' ', flag.value.server_only && badge('server-only', 'warn'),
        hint([...flag.value.tags ?? []].map((tag) => badge(tag)), flag.value.description)],
      ownership(flag.value),
      [flagSwitch(page, page.env, flag, here), summary(flag.key, keys)],
      reads(flag.key, keys),
      [...elsewhere].map(([env, policies]) => stateLink(flag, env, policies.get(flag.key))),
    ].slice(0, columns.length);
  };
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
      found.length > 0 && pagedTable(columns, found, cells, filters),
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
  Promise.all(others.map((env) => page.store.list('policy', env))).then((lists) => {
    lists.forEach((policies, at) => elsewhere.set(others[at], policies));
    if (others.length > 0) redraw();
  }, (why) => fill(errors, problem(why)));
  return [
    heading('Flags', createLink(page, 'flag')), lackNotice(lackedCreator(page.env), 'Editing flags'),
    controls, errors, list, gaps, row(button('Download OpenFeature manifest', downloadManifest)), selection.bar,
  ];
}
