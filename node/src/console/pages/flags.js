// @ts-check
// The flag table, with a column per environment.

import { path, read } from '../api.js';
import { problem } from '../change.js';
import { counted, fill, h, moment } from '../dom.js';
import { sorted } from '../store.js';
import { input, select } from '../ui/controls.js';
import { activityList, describedCells } from '../ui/description.js';
import { badge, createLink, heading, hint, linkTo, live, notice, pagedTable, refill, row } from '../ui/layout.js';
import { snippet } from '../ui/snippet.js';
import { archiveButton, flagSwitch } from '../ui/switch.js';
/** @import { Item, Json, Page } from '../store.js' */

const STATES = [
  ['', 'All active'], ['on', 'On'], ['off', 'Off'], ['unused', 'Unused for 30 days'], ['single', 'One variant for 30 days'], ['archived', 'Archived'],
];

/** Kept while the tab is open. */
const filters = { text: '', state: '', tag: '', at: 0 };

/** @type {(flag: Item, policy?: Json, usage?: Json) => boolean} */
const matches = ({ key, value }, policy, usage) => {
  const states = {
    on: policy?.enabled === true,
    off: !policy?.enabled,
    unused: ['unused', 'unknown'].includes(usage?.status),
    single: Boolean(usage?.single_variant),
  };
  const text = `${key} ${value.description ?? ''} ${value.tags ?? ''}`.toLowerCase();
  return Boolean(value.archived) === (filters.state === 'archived') && /** @type {Json} */ (states)[filters.state] !== false
    && (!filters.tag || value.tags?.includes(filters.tag)) && filters.text.toLowerCase().split(' ').every((word) => text.includes(word));
};

/** @param {Json} [usage] */
const usageCell = (usage) => usage && [
  badge(usage.status), usage.last_used_at && moment(usage.last_used_at), usage.single_variant && hint(`Always ${usage.single_variant}`),
];

/** @type {(env: string, description: Json) => unknown} */
const summaryCell = (env, description) => {
  const { state, summary } = description;
  const text = { on: `Serves: ${summary}`, off: `When on: ${summary}`, archived: 'Archived' }[String(state)];
  return [hint(text ?? `No targeting. When on: ${description.default}`), activityList(env, description)];
};

/** @param {Page} page */
export async function flagsPage(page) {
  const [flags, here] = await Promise.all([page.store.list('flag'), page.store.list('policy', page.env)]);
  const environments = [...new Set([page.env, ...page.environments.keys()])];
  const policies = new Map([[page.env, here]]);
  /** @type {Map<string, Json>} */
  let usage = new Map();
  const notes = h('div');
  const showsUsage = () => ['unused', 'single'].includes(filters.state);
  const summaries = environments.map((env) => describedCells(page, env, (description) => summaryCell(env, description)));
  /** @type {(flag: Item, index: number, shown: Item[]) => unknown[]} */
  const cells = (flag, _, shown) => [
    [linkTo(page, 'flags', flag.key), ' ', flag.value.server_only && badge('server-only', 'warn'),
      [...flag.value.tags ?? []].map((tag) => badge(tag)), hint(flag.value.description)],
    ...environments.map((env, at) => {
      const there = policies.get(env);
      return [there && flagSwitch(page, env, flag, there), summaries[at](flag.key, shown.map(({ key }) => key))];
    }),
    ...showsUsage() ? [usageCell(usage.get(flag.key)), usage.get(flag.key)?.status !== 'unknown' && archiveButton(page, flag)] : [],
  ];
  const draw = () => {
    if (flags.size === 0) return [h('p', { class: 'nothing' }, 'No flags yet. Create one, or bring yours with pennon import.'), snippet(page)];
    const found = sorted(flags).filter((flag) => matches(flag, here.get(flag.key)?.value, usage.get(flag.key)));
    const columns = ['Flag', ...environments, ...showsUsage() ? [`Usage in ${page.env}`, 'Action'] : []];
    return [hint(counted(found.length, 'flag')), found.length > 0 && pagedTable(columns, found, cells, filters)];
  };
  const list = live(page, draw);
  const fail = (/** @type {Error} */ why) => fill(notes, problem(why));
  async function loadUsage() {
    fill(notes);
    if (!showsUsage()) return;
    const { items, unknown_because: reasons } = await read(path('environments', page.env, 'usage'));
    usage = new Map([...items].map((one) => [one.key, one]));
    fill(notes, reasons.length > 0 && notice(`Usage is unknown: ${reasons.join('; ')}.`));
    refill(list, draw());
  }
  const set = (/** @type {string} */ name) => (/** @type {string} */ value) => {
    Object.assign(filters, { [name]: value, at: 0 });
    refill(list, draw());
    if (name === 'state') loadUsage().catch(fail);
  };
  const others = environments.slice(1).map(async (env) => policies.set(env, await page.store.list('policy', env)));
  Promise.all([...others, loadUsage()]).then(() => refill(list, draw()), fail);
  const tags = [...new Set([...flags.values()].flatMap((flag) => flag.value.tags ?? []))].sort();
  return [heading('Flags', createLink(page, 'flag')), row(
    input('Search', filters.text, set('text'), { type: 'search', placeholder: 'Key, tag or description' }),
    select('Status', filters.state, STATES, set('state')), select('Tag', filters.tag, [['', 'All tags'], ...tags], set('tag')),
  ), notes, list];
}
