// @ts-check
// The home page: what needs attention, what comes next, and what changed.

import { ask, list, path } from '../api.js';
import { capitalized, counted, h, shortTime } from '../dom.js';
import { ABSENT_STATES } from '../receipts.js';
import { mayEdit } from '../session.js';
import { entryLink, isOpen, status, upcomingRow, watchAgenda } from '../ui/agenda.js';
import { actorName, authorNames, quotedReason } from '../ui/authors.js';
import { form } from '../ui/controls.js';
import {
  actionLink,
  concernList,
  followFindings,
  followRestartsElsewhere,
  unknownConcern,
} from '../ui/findings.js';
import {
  card,
  createLink,
  environmentBadge,
  heading,
  hint,
  live,
  poll,
  watch,
} from '../ui/layout.js';
import { rolloutView } from '../ui/ramp.js';
import { review } from '../ui/review.js';
import { affectsFlags, changeList } from './history.js';
/** @import { ClientList, KillSwitch, PartialKillSwitches } from '../openapi.js' */
/** @import { Item, Page } from '../store.js' */
/** @import { Agenda, Entry } from '../ui/agenda.js' */
/** @import { Concern } from '../ui/findings.js' */
/** @import { Watched } from '../ui/layout.js' */

/** Of the changes that come next. */
const SHOWN_MAX = 5;
const CHANGES_MAX = 12;
const CLIENTS_EVERY_MS = 5000;
/** How long a rollback or a disable needs attention. */
const RECENT_MS = 86_400_000;
/** Of the flags of one disable. */
const NAMED_MAX = 3;

/** The flag of a pending change, if it changes only one. @param {Entry} entry */
function flagOf({ value: { writes } }) {
  const [{ key, environment }] = writes;
  const isOneFlag = writes.every(
    (one) =>
      ['flag', 'policy'].includes(one.kind) && one.key === key && one.environment === environment,
  );
  return isOneFlag ? { flag: key, environment: environment ?? undefined } : undefined;
}

/** @param {Page} page @param {Entry} entry @returns {Concern} */
function approvalConcern(page, entry) {
  const {
    key,
    title,
    shortTitle,
    value: { authors, reason, timeline, at_ms: due, step },
  } = entry;
  const own = flagOf(entry);
  const requested = [...timeline].findLast(({ event }) => event === 'requested') ?? timeline[0];
  return {
    ...own,
    label: 'Approval',
    tone: 'warn',
    pending: key,
    sentence: `${own && shortTitle ? capitalized(shortTitle) : title}${due && !step ? `, due ${shortTime(Number(due))}` : ''}.`,
    by: `Requested by ${authorNames(authors)}`,
    at: new Date(Number(requested.at_ms)).toISOString(),
    reason: quotedReason(reason),
    action: actionLink('Review', page.link('releases', key)),
  };
}

/** @param {Page} page @param {Entry} entry @returns {Concern} */
const rollbackConcern = (page, entry) => ({
  ...flagOf(entry),
  label: 'Rolled back',
  tone: 'no',
  sentence: `The rollout by ${authorNames(entry.value.authors)} was taken back.`,
  note: hint(entry.value.evidence?.summary),
  by: 'By its guard',
  at: entry.at,
  action: actionLink('See why', page.link('releases', entry.key)),
});

/** Open requests, then recent rollbacks. What is stuck is among the findings. @param {Page} page @param {Entry[]} entries */
const pendingConcerns = (page, entries) => [
  ...entries
    .filter(({ value }) => value.state === 'awaiting_approval')
    .map((entry) => approvalConcern(page, entry)),
  ...entries
    .filter(
      ({ value, at }) => value.state === 'rolled_back' && Date.parse(at) > Date.now() - RECENT_MS,
    )
    .map((entry) => rollbackConcern(page, entry)),
];

/** Whether the list may lack clients that are gone. @param {ClientList} clients */
const mayOmitAbsent = ({
  others = [],
  others_total: total = 0,
  others_incomplete: isIncomplete,
  missing_members: missing,
}) => isIncomplete || Boolean(missing) || others.length < total;

/** The connected clients, and the absent ones that may still serve flags. @param {ClientList} clients */
const servingClients = ({ items, others = [] }) => [
  ...items,
  ...others.filter(({ state, excused }) => ABSENT_STATES.has(state) && !excused),
];

/** @param {number} version @param {ClientList} [clients] */
const isUndelivered = (version, clients) =>
  clients !== undefined && servingClients(clients).some((one) => one.version < version);

/** @param {Item<KillSwitch>} record @param {Map<string, Item>} flags @param {ClientList} [clients] */
function needsAttention({ key, value }, flags, clients) {
  if (isUndelivered(value.version, clients)) return true;
  // A record outlasts the deletion of its flag.
  if (!flags.has(key) || flags.get(key)?.value.archived) return false;
  return Number(value.at_ms) > Date.now() - RECENT_MS;
}

/** How many of the clients that evaluate locally have a version. @param {ClientList} clients @param {number} version */
function receiptText(clients, version) {
  const { items, total, others = [] } = clients;
  const listed = servingClients(clients);
  const have = listed.filter((one) => one.version >= version).length;
  const isPartial =
    items.length < total || mayOmitAbsent(clients) || Boolean(clients.unknown_refused);
  const gone = others.filter(
    (one) => (one.excused || one.state === 'probably-exited') && one.version < version,
  ).length;
  const text = `${have} of ${counted(listed.length, isPartial || listed.length > items.length ? 'listed client' : 'connected client')} ${listed.length === 1 ? 'has' : 'have'} this.`;
  return (
    listed.length > 0 &&
    h(
      'p',
      { class: have < listed.length || isPartial ? 'warn' : 'yes' },
      text,
      gone > 0 && ` ${gone} absent may lack it.`,
      isPartial && ' Others may lack it.',
    )
  );
}

/** The version of the disable that a record is of. @param {Item<KillSwitch>} record */
const disableOf = ({ value }) => value.replaced?.version ?? value.version;

/** One disable, with the records of its flags. @param {Page} page @param {Item<KillSwitch>[]} records @param {Map<string, Item>} flags @param {ClientList} [clients] @returns {Concern} */
function killSwitchConcern(page, records, flags, clients) {
  const [first] = records;
  const { by, at_ms: at, reason } = first.value;
  const version = Math.max(...records.map(({ value }) => value.version));
  const keys = records.map(({ key }) => key);
  const only = keys.length === 1 ? first.key : undefined;
  const what = only ?? counted(keys.length, 'flag');
  const undo = { version: disableOf(first), key: only, environment: page.env };
  const undoButton =
    keys.every((key) => mayEdit(page.env, flags.get(key)?.value.project)) &&
    form(
      () => review(page, `Undo turning off ${what} in ${page.env}?`, { undo }, { label: 'Undo' }),
      h('button', { 'aria-label': `Undo turning off ${what}` }, 'Undo'),
    );
  const more = keys.length > NAMED_MAX ? ` and ${keys.length - NAMED_MAX} more` : '';
  return {
    flag: only,
    label: 'Turned off',
    tone: 'no',
    sentence: only
      ? 'It is off for everyone.'
      : `${what} are off for everyone: ${keys.slice(0, NAMED_MAX).join(', ')}${more}.`,
    note: clients && receiptText(clients, version),
    by: `By ${actorName(by)}`,
    at: new Date(Number(at)).toISOString(),
    reason: quotedReason(reason),
    // While a client still serves the feature, that comes first.
    action: isUndelivered(version, clients)
      ? actionLink('See clients', page.link('flags', first.key, 'delivery'))
      : undoButton,
  };
}

/** Reports the kill switches with their receipts. @param {Watched<{items: Item<KillSwitch>[]}>} page @param {Map<string, Item>} flags @param {(concerns: Concern[]) => void} report */
function followKillSwitches(page, flags, report) {
  /** @type {ClientList | undefined} */
  let clients;
  const records = () =>
    (page.result?.items ?? [])
      .filter((one) => needsAttention(one, flags, clients))
      .sort((a, b) => b.value.version - a.value.version);
  // One version can hold the disables of several people.
  const disables = () =>
    Map.groupBy(records(), (one) =>
      JSON.stringify([disableOf(one), one.value.by, one.value.reason]),
    );
  const update = () =>
    report(
      page.error
        ? [unknownConcern('kill switches', page.error)]
        : [...disables().values()].map((own) => killSwitchConcern(page, own, flags, clients)),
    );
  poll(
    page.signal,
    CLIENTS_EVERY_MS,
    () => ask(path('environments', page.env, 'clients'), {}, page.signal),
    (found) => {
      // Receipts must not outlast a failed request.
      clients = found instanceof Error ? undefined : found;
      update();
    },
  );
  page.onChange(update);
  update();
}

/** The recent kill switches for some subjects. @param {Watched<{items: Item<PartialKillSwitches>[]}>} page @param {Map<string, Item>} flags @returns {Concern[]} */
function partialSwitchConcerns(page, flags) {
  if (page.error) return [unknownConcern('kill switches for some subjects', page.error)];
  const concerns = [];
  for (const { key, value } of page.result?.items ?? []) {
    // They outlast the deletion of their flag.
    if (!flags.has(key)) continue;
    for (const { by, at_ms: at, reason } of Object.values(value)) {
      if (Number(at) <= Date.now() - RECENT_MS) continue;
      concerns.push({
        flag: key,
        label: 'Turned off',
        tone: 'no',
        sentence: 'It is off for some subjects.',
        by: `By ${actorName(by)}`,
        at: new Date(Number(at)).toISOString(),
        reason: quotedReason(reason),
        action: actionLink('See for whom', page.link('flags', key)),
      });
    }
  }
  return concerns;
}

/** A request that is also overdue has one button, and the finding as its note. @param {Concern[]} concerns @returns {Concern[]} */
const joinedByChange = (concerns) =>
  [...Map.groupBy(concerns, (one) => one.pending ?? one).values()].map(([first, ...others]) =>
    others.length === 0
      ? first
      : {
          ...first,
          note: others.map(({ sentence }) => hint(sentence)),
          details: [first, ...others].flatMap(({ details = [] }) => details),
        },
  );

/** One list from all sources, so that the items of a flag can be joined. @param {Page} page @param {Agenda} agenda @param {Watched<{items: Item<KillSwitch>[]}>} switches @param {Watched<{items: Item<PartialKillSwitches>[]}>} partial @param {Map<string, Item>} flags */
function attention(page, agenda, switches, partial, flags) {
  const { element, show } = concernList(page, flags);
  /** In the order of the list. The findings are undefined until they arrive. @type {Record<string, Concern[] | undefined>} */
  const sources = { pending: [], switches: [], partial: [], findings: undefined, elsewhere: [] };
  const reportAs = (/** @type {string} */ source) => (/** @type {Concern[]} */ concerns) => {
    sources[source] = concerns;
    const all = joinedByChange(Object.values(sources).flatMap((own) => own ?? []));
    show(
      all,
      sources.findings
        ? all.length === 0 && h('p', { class: 'yes' }, 'Nothing needs attention.')
        : hint('Checking …'),
    );
  };
  const reportPending = () =>
    reportAs('pending')(
      agenda.page.error
        ? [unknownConcern('pending changes', agenda.page.error)]
        : pendingConcerns(page, agenda.entries()),
    );
  agenda.page.onChange(reportPending);
  reportPending();
  followKillSwitches(switches, flags, reportAs('switches'));
  const reportPartial = () => reportAs('partial')(partialSwitchConcerns(partial, flags));
  partial.onChange(reportPartial);
  reportPartial();
  followFindings(page, reportAs('findings'));
  if (page.environments.size > 1) followRestartsElsewhere(page, reportAs('elsewhere'));
  return element;
}

/** @param {Page} page @param {Entry[]} entries */
function upcoming(page, entries) {
  // What needs a person first is in the other list, which has the suspended changes of only this environment.
  const isListed = (/** @type {Entry} */ { value }) =>
    value.state === 'awaiting_approval' ||
    (value.state === 'suspended' && value.environments.includes(page.env));
  const waiting = entries.filter((entry) => isOpen(entry) && !isListed(entry));
  const isRunning = (/** @type {Entry} */ { value }) => Boolean(value.rollout) && value.step > 0;
  const more = waiting.length - SHOWN_MAX;
  return [
    waiting.length === 0 && hint('No rollout is running, and nothing is scheduled.'),
    waiting
      .slice(0, SHOWN_MAX)
      .map((entry) =>
        isRunning(entry)
          ? h(
              'div',
              { class: 'running' },
              entryLink(page, entry),
              hint(status(entry)),
              rolloutView(entry.value),
            )
          : upcomingRow(page, entry),
      ),
    more > 0 && h('p', null, h('a', { href: page.link('releases') }, `… and ${more} more`)),
  ];
}

/** What to do next, until the cluster has a flag. @param {Page} page */
export async function nextStep(page) {
  if (!page.env)
    return card(
      'Welcome to Pennon',
      hint(
        'First create an environment, such as production. Then you can create a flag and read it in your code.',
      ),
    );
  const flags = await page.store.list('flag');
  return live(
    page,
    () =>
      flags.size === 0 &&
      card(
        'Next: create your first flag',
        hint(
          'A flag lets you change what your code does without a deployment. Its Delivery tab then shows the code that reads it.',
        ),
        h(
          'div',
          { class: 'row' },
          createLink(page, 'flag'),
          h('a', { class: 'button', href: page.link('import') }, 'Import flags'),
        ),
      ),
  );
}

/** @param {Page} page */
export async function overviewPage(page) {
  const { env, signal } = page;
  const [flags, agenda, switches, partial, changes] = await Promise.all([
    page.store.list('flag'),
    watchAgenda(page, {}, { environment: env }),
    watch(page, () => list(path('environments', env, 'kill-switches'), signal)),
    watch(page, () => list(path('environments', env, 'partial-kill-switches'), signal)),
    changeList(page, { environment: env, limit: CHANGES_MAX }, affectsFlags),
  ]);
  return [
    heading('Overview', environmentBadge(page, env)),
    hint(page.environments.get(env)?.value.description),
    await nextStep(page),
    h(
      'div',
      { class: 'columns home-columns' },
      card('Needs attention', attention(page, agenda, switches, partial, flags)),
      card(
        'Coming next',
        agenda.live((entries) => upcoming(page, entries)),
      ),
    ),
    h(
      'div',
      { class: 'heading' },
      h('h2', null, `Recent changes in ${env}`),
      h('a', { href: page.link('incident') }, 'Undo a period'),
    ),
    changes,
  ];
}
