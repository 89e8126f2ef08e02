// @ts-check
// The home page: what needs attention, what comes next, and what changed.

import { ask, list, path } from '../api.js';
import { counted, h, moment } from '../dom.js';
import { ABSENT_STATES } from '../receipts.js';
import { entryLink, isOpen, status, upcomingRow, watchAgenda } from '../ui/agenda.js';
import { findingList, item, restartsElsewhere, setItems, unknownItem } from '../ui/findings.js';
import { card, createLink, environmentBadge, heading, hint, linkTo, live, poll, watch } from '../ui/layout.js';
import { rolloutView } from '../ui/ramp.js';
import { affectsFlags, changeList } from './history.js';
/** @import { ClientList, KillSwitch } from '../openapi.js' */
/** @import { Item, Page } from '../store.js' */
/** @import { Entry } from '../ui/agenda.js' */
/** @import { Watched } from '../ui/layout.js' */

/** Of each kind of item. */
const SHOWN_MAX = 5;
const CHANGES_MAX = 12;
const CLIENTS_EVERY_MS = 5000;
/** How long a rollback or a disable needs attention. */
const RECENT_MS = 86_400_000;

/** The first items, and a link to the rest. @type {<T>(all: T[], draw: (one: T) => unknown, href: string) => unknown[]} */
const some = (all, draw, href) => [
  ...all.slice(0, SHOWN_MAX).map(draw), ...all.length > SHOWN_MAX ? [h('li', null, h('a', { href }, `… and ${all.length - SHOWN_MAX} more`))] : [],
];

/** The label, tone and cause of an open request or a recent rollback. What is stuck is among the findings. @param {Entry} entry @returns {[string, string, unknown] | undefined} */
function obstacle({ value: { state, evidence, authors, reason }, at }) {
  if (state === 'awaiting_approval') return ['Approval', 'warn', [`Requested by ${authors.at(-1)?.actor}`, reason && h('q', null, reason)]];
  if (state !== 'rolled_back' || Date.parse(at) < Date.now() - RECENT_MS) return undefined;
  return ['Rolled back', 'no', [moment(at), `: ${evidence?.summary}`]];
}

/** @param {Page} page @param {Entry[]} entries */
function pendingItems(page, entries) {
  const found = entries.flatMap((entry) => {
    const own = obstacle(entry);
    return own ? [{ entry, own }] : [];
  });
  const rank = (/** @type {Entry} */ { value }) => (value.state === 'awaiting_approval' ? 0 : 1);
  found.sort((a, b) => rank(a.entry) - rank(b.entry));
  const groups = Map.groupBy(found, ({ own: [label] }) => label);
  return [...groups.values()].flatMap((group) => some(group, ({ entry, own: [label, tone, cause] }) => item(label, tone, entryLink(page, entry), cause), page.link('releases')));
}

/** Whether the list may lack clients that are gone. @param {ClientList} clients */
const mayOmitAbsent = ({ others = [], others_total: total = 0, others_incomplete: isIncomplete, missing_members: missing }) => isIncomplete || Boolean(missing) || others.length < total;

/** The connected clients, and the absent ones that may still serve flags. @param {ClientList} clients */
const servingClients = ({ items, others = [] }) => [...items, ...others.filter(({ state, excused }) => ABSENT_STATES.has(state) && !excused)];

/** @param {Item<KillSwitch>} record @param {Map<string, Item>} flags @param {ClientList} [clients] */
function needsAttention({ key, value }, flags, clients) {
  if (clients && servingClients(clients).some(({ version }) => version < value.version)) return true;
  if (flags.get(key)?.value.archived) return false;
  return value.hold || Number(value.at_ms) > Date.now() - RECENT_MS;
}

/** How many of the clients that evaluate locally have a version. @param {ClientList} clients @param {number} version */
function receiptText(clients, version) {
  const { items, total, others = [] } = clients;
  const listed = servingClients(clients);
  const have = listed.filter((one) => one.version >= version).length;
  const isPartial = items.length < total || mayOmitAbsent(clients) || Boolean(clients.unknown_refused);
  const gone = others.filter((one) => (one.excused || one.state === 'probably-exited') && one.version < version).length;
  const text = `${have} of ${counted(listed.length, isPartial || listed.length > items.length ? 'listed client' : 'connected client')} ${listed.length === 1 ? 'has' : 'have'} this.`;
  return listed.length > 0 && h('p', { class: have < listed.length || isPartial ? 'warn' : 'yes' }, text, gone > 0 && ` ${gone} absent may lack it.`, isPartial && ' Others may lack it.');
}

/** @param {Page} page @param {Item<KillSwitch>[]} records @param {ClientList} [clients] */
const killSwitchItems = (page, records, clients) => some(
  records.toSorted((a, b) => b.value.version - a.value.version),
  ({ key, value: { by, at_ms: at, reason, hold, version } }) => item(
    hold ? 'Held off' : 'Turned off', 'no', [linkTo(page, 'flags', key), clients && receiptText(clients, version)],
    moment(new Date(Number(at)).toISOString()), ` by ${by}`, reason ? h('q', null, reason) : ', without a reason',
  ),
  `${page.link('flags')}?state=off`,
);

/** The kill switches with their receipts. @param {Watched<{items: Item<KillSwitch>[]}>} page @param {Map<string, Item>} flags */
function deliveryItems(page, flags) {
  const switches = h('ul');
  /** @type {ClientList | undefined} */
  let clients;
  const records = () => (page.result?.items ?? []).filter((one) => needsAttention(one, flags, clients));
  const draw = () => setItems(switches, page.error ? unknownItem('kill switches', page.error) : killSwitchItems(page, records(), clients));
  poll(page.signal, CLIENTS_EVERY_MS, () => ask(path('environments', page.env, 'clients'), {}, page.signal), (found) => {
    // Receipts must not outlast a failed request.
    clients = found instanceof Error ? undefined : found;
    draw();
  });
  page.onChange(draw);
  draw();
  return switches;
}

/** @param {Page} page @param {Entry[]} entries */
function upcoming(page, entries) {
  const waiting = entries.filter((entry) => isOpen(entry) && entry.value.state !== 'awaiting_approval');
  const isRunning = (/** @type {Entry} */ { value }) => Boolean(value.rollout) && value.step > 0;
  const more = waiting.length - SHOWN_MAX;
  return [
    waiting.length === 0 && hint('No rollout is running, and nothing is scheduled.'),
    waiting.slice(0, SHOWN_MAX).map((entry) => (
      isRunning(entry) ? h('div', { class: 'running' }, entryLink(page, entry), hint(status(entry)), rolloutView(entry.value)) : upcomingRow(page, entry)
    )),
    more > 0 && h('p', null, h('a', { href: page.link('releases') }, `… and ${more} more`)),
  ];
}

/** What to do next, until the cluster has a flag. @param {Page} page */
export async function nextStep(page) {
  if (!page.env) return card('Welcome to Pennon', hint('First create an environment, such as production. Then you can create a flag and read it in your code.'));
  const flags = await page.store.list('flag');
  return live(page, () => flags.size === 0 && card(
    'Next: create your first flag', hint('A flag lets you change what your code does without a deployment. Its Delivery tab then shows the code that reads it.'),
    h('div', { class: 'row' }, createLink(page, 'flag'), h('a', { class: 'button', href: page.link('import') }, 'Import flags')),
  ));
}

/** @param {Page} page */
export async function overviewPage(page) {
  const { env, signal } = page;
  const [flags, agenda, switches, changes] = await Promise.all([
    page.store.list('flag'),
    watchAgenda(page), watch(page, () => list(path('environments', env, 'kill-switches'), signal)), changeList(page, { environment: env, limit: CHANGES_MAX }, affectsFlags),
  ]);
  const attention = h(
    'div', { class: 'attention' },
    agenda.live((entries) => h('ul', null, pendingItems(page, entries))),
    deliveryItems(switches, flags),
    findingList(page),
    page.environments.size > 1 && restartsElsewhere(page),
    h('p', { class: 'all-well yes' }, 'Nothing needs attention.'),
  );
  return [
    heading('Overview', environmentBadge(page, env)), hint(page.environments.get(env)?.value.description), await nextStep(page),
    h('div', { class: 'columns' }, card('Needs attention', attention), card('Coming next', agenda.live((entries) => upcoming(page, entries)))),
    h('div', { class: 'heading' }, h('h2', null, `Recent changes in ${env}`), h('a', { href: page.link('incident') }, 'Undo a period')), changes,
  ];
}
