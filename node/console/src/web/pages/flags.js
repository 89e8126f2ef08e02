// @ts-check
// The flag table: one line for each flag, and one column for each environment.

import { list as readAll, path, read } from '../api.js';
import { problem } from '../change.js';
import { download, address, counted, fill, h } from '../dom.js';
import { pretty } from '../json.js';
import { sorted } from '../store.js';
import { bulkSelection } from '../ui/bulk.js';
import { button, input } from '../ui/controls.js';
import { activityText, describe, describedCells, descriptions, statusBadge } from '../ui/description.js';
import { Filters, LABELS, labelsIn } from '../ui/filters.js';
import { badge, createLink, heading, hint, linkTo, pagedTable, refill, row } from '../ui/layout.js';
import { sparkline } from '../ui/plots.js';
import { lackNotice, lackedCreator } from '../ui/rights.js';
import { snippet } from '../ui/snippet.js';
import { flagSwitch } from '../ui/switch.js';
/** @import { FlagDescription } from '../openapi.js' */
/** @import { Item, Json, Page } from '../store.js' */

/** A search of the rules waits this long for the next keystroke. */
const TYPING_MS = 250;

const STATES = [['', 'All active'], ['on', 'Turned on'], ['off', 'Not turned on'], ['archived', 'Archived']];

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

/** The second column has the field that the list is sorted by, or else the project. @type {Record<string, string>} */
const DETAILS = { project: 'Project', owner: 'Owner', remove_by: 'Remove by' };

/** @param {Page} page @param {Item} flag @param {unknown} checkbox */
function nameCell(page, { key, value }, checkbox) {
  const isOverdue = value.remove_by < new Date().toISOString().slice(0, 10);
  return h(
    'div', { class: 'flag-name', title: [key, value.description].join('\n') }, checkbox, linkTo(page, 'flags', key),
    value.server_only && badge('server-only', 'warn'), isOverdue && badge('overdue', 'warn'),
    h('span', { class: 'about' }, value.description, ' ', [...value.tags ?? []].map((tag) => badge(tag))),
  );
}

/** @param {string} env @param {FlagDescription} description */
function statusLink(env, description) {
  const { key, activity } = description;
  const title = activity.map(activityText).join('\n');
  const tone = activity.some(({ obstacle }) => obstacle) ? 'warn' : 'about';
  const marker = activity.length > 0 && h('span', { class: `in-progress ${tone}`, role: 'img', title }, '◷');
  return h('a', { href: address(env, 'flags', key) }, statusBadge(description), marker);
}

/** @param {{reads?: number[]}} description */
function readsCell({ reads = [] }) {
  const total = reads.reduce((sum, count) => sum + count, 0);
  return total > 0 ? [sparkline(reads), hint(total.toLocaleString())] : hint('None');
}

/**
 * The filters that the node applies. The returned function narrows a list, and returns nothing until the response has arrived.
 * @type {(page: Page, filters: Filters, redraw: () => void) => (flags: Item[]) => Item[] | Error | undefined}
 */
const nodeFilter = (page, filters, redraw) => {
  /** @type {{id: string, keys: Set<string> | Error} | undefined} */
  let found;
  let requested = '';
  /** @param {Json} query @param {string} id @param {string} request */
  async function load(query, id, request) {
    requested = request;
    await new Promise((resolve) => { setTimeout(resolve, TYPING_MS); });
    if (requested !== request) return;
    const keys = await readAll(path('flags'), page.signal, query).then(({ items }) => new Set(items.map(({ key }) => key)), (why) => why);
    if (requested !== request) return;
    found = { id, keys };
    redraw();
  }
  return (flags) => {
    const query = { environment: page.env, mentions: filters.get('mentions').trim(), differs_from: filters.get('differs_from') };
    if (!query.mentions && !query.differs_from) return flags;
    const id = JSON.stringify(query);
    const request = `${page.store.version} ${id}`;
    if (requested !== request) load(query, id, request);
    if (found?.id !== id) return undefined;
    const { keys } = found;
    return keys instanceof Error ? keys : flags.filter(({ key }) => keys.has(key));
  };
};

/** The input of the OpenFeature CLI. It needs the token, so a plain link would not do. */
const downloadManifest = async () => download('flags.json', pretty(await read('v1/manifest')));

/** @param {Page} page */
export async function flagsPage(page) {
  const others = [...page.environments.keys()].filter((env) => env !== page.env);
  const allowed = { search: null, mentions: null, differs_from: null, project: null, owner: null, tag: null, no: null, state: STATES, sort: ORDERS, page: null };
  const filters = new Filters(page, 'flags', allowed);
  const [flags, here] = await Promise.all([page.store.list('flag'), page.store.list('policy', page.env)]);
  const selection = await bulkSelection(page, flags, redraw);
  const narrow = nodeFilter(page, filters, redraw);
  const definitions = () => [...flags.values()].map(({ value }) => value);
  const [controls, list, gaps] = [h('div'), h('div', { class: 'flag-list' }), h('div')];
  const [status, ...otherStatuses] = [page.env, ...others].map((env) => describedCells(page, (keys) => describe(page, env, keys), (found) => statusLink(env, found)));
  const reads = describedCells(page, async (keys) => {
    const found = await descriptions(page, page.env, keys, { with_reads: true });
    fill(gaps, found.gaps && hint(`The reads may be too low: ${found.gaps.join('; ')}.`));
    return found.items;
  }, readsCell);
  const detail = () => (filters.get('sort') in DETAILS ? filters.get('sort') : 'project');
  /** @type {(flag: Item, index: number, shown: Item[]) => unknown[]} */
  const cells = (flag, _, shown) => {
    const keys = shown.map(({ key }) => key);
    return [
      nameCell(page, flag, selection.box(flag)),
      flag.value[detail()],
      h('div', { class: 'switch-in' }, flagSwitch(page, page.env, flag, here), status(flag.key, keys)),
      ...otherStatuses.map((cell) => cell(flag.key, keys)),
      reads(flag.key, keys),
    ];
  };
  function draw() {
    const fault = filters.fault(definitions());
    const found = fault ? [] : narrow(ordered(matching(flags, here, filters), here, filters.get('sort')));
    const selectAll = selection.offer(Array.isArray(found) ? found : []);
    if (fault) return fault;
    if (!found) return hint('Searching …');
    if (found instanceof Error) return [problem(found), filters.clearLink()];
    if (flags.size === 0) return [h('p', { class: 'nothing' }, 'No flags yet. Create one, or ', h('a', { href: page.link('import') }, 'import yours'), '.'), snippet(page)];
    return [
      h('div', { class: 'heading' }, hint(counted(found.length, 'flag'), ' ', filters.clearLink()), selectAll),
      found.length > 0 && pagedTable(['Flag', DETAILS[detail()], page.env, ...others, 'Reads, 30 min'], found, cells, filters),
    ];
  }
  function redraw() {
    refill(list, draw());
  }
  /** @type {(label: string, name: string, placeholder: string) => HTMLElement} */
  const textFilter = (label, name, placeholder) => input(label, filters.get(name), (text) => {
    filters.type(name, text);
    redraw();
  }, { type: 'search', placeholder });
  let drawnLabels = '';
  function follow() {
    const labels = LABELS.map((name) => labelsIn(definitions(), name));
    // Replacing a select closes it, so that happens only when its options change.
    if (drawnLabels !== JSON.stringify(labels)) {
      refill(controls, row(
        LABELS.map((name, at) => filters.labelSelect(name, labels[at], redraw)),
        others.length > 0 && filters.select('Differs from', 'differs_from', redraw, [['', 'No comparison'], ...others.map((env) => [env, env])]),
        filters.select('Show', 'state', redraw), filters.select('Sort by', 'sort', redraw),
      ));
    }
    drawnLabels = JSON.stringify(labels);
    redraw();
  }
  page.onChange(follow);
  follow();
  const filterBar = h(
    'div', { class: 'filters flag-filters' },
    row(textFilter('Search', 'search', 'Key or description'), textFilter('Targeting mentions', 'mentions', 'A customer or value')),
    h('details', { open: matchMedia('(width > 720px)').matches }, h('summary', null, 'More filters'), controls),
  );
  return [
    heading('Flags', createLink(page, 'flag')), lackNotice(lackedCreator(page.env), 'Editing flags'),
    filterBar, list, gaps, row(button('Download OpenFeature manifest', downloadManifest)), selection.bar,
  ];
}
