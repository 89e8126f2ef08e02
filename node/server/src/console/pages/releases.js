// @ts-check
// Pending changes: the approvals inbox, schedules, and rollouts with their timeline.

import * as api from '../api.js';
import { change, problem, warningList } from '../change.js';
import { fill, h, moment, zonedTime } from '../dom.js';
import { pretty } from '../json.js';
import { session } from '../session.js';
import { withPlainNumbers } from '../store.js';
import { button } from '../ui/controls.js';
import { badge, card, heading, hint, live, notice, pagedTable, polled, row, table, watch } from '../ui/layout.js';
import { act, diffView, effectView } from '../ui/review.js';
import { lackNotice, lackedForPending } from '../ui/rights.js';
import { rolloutForm } from './rollout.js';
/** @import { FlagConfig, PendingChange, PendingWrite } from '../openapi.js' */
/** @import { Item, Page } from '../store.js' */

const OPEN = ['awaiting_approval', 'active', 'paused', 'suspended'];

/** @type {Record<string, string>} */
const TONES = { awaiting_approval: 'warn', suspended: 'warn', applied: 'yes', rolled_back: 'no', lapsed: 'no' };

/** @type {Record<string, string>} */
const GUARD_TONES = { safe: 'yes', waiting: 'warn', no_data: 'warn', blind: 'no', regression: 'no' };

const GUARDS_EVERY_MS = 10_000;

/** @param {number} ms */
const time = (ms) => zonedTime(Number(ms));

/** @param {string} name */
const words = (name) => name.replace('_', ' ');

/** @param {PendingChange} value */
function status({ state, step, held, blind, rollout, timeline: events, due_ms: due, at_ms: at }) {
  if (blind) return [state !== 'active' && badge(words(state), TONES[state]), badge('guard is blind', 'no'), blind];
  if (['suspended', 'lapsed'].includes(state)) return [badge(state, TONES[state]), [...events].findLast(({ event }) => event === state)?.detail];
  const isOverdue = step > 0 ? state === 'awaiting_approval' : OPEN.includes(state) && Number(at ?? Infinity) < Date.now();
  if (state !== 'active') return [badge(words(state), TONES[state]), isOverdue && badge('overdue', 'no'), at && !step && OPEN.includes(state) && `for ${time(at)}`];
  if (held) return [badge('held', 'warn'), held];
  if (step > 0 && step === rollout?.steps.length) return [badge('watching the last step', 'yes'), `until ${time(due)}`];
  if (step > 0) return [badge('running', 'yes'), `next step ${time(due)}`];
  return at ? [badge('scheduled'), time(due)] : [badge('due'), 'not applied yet'];
}

/** @type {(keeps: boolean, flag: string, env?: string | null) => string} */
const shortcutSummary = (keeps, flag, env) => (keeps ? `End the rollout of ${flag} in ${env} at its current percentage` : `Advance the rollout of ${flag} in ${env}`);

/** @param {PendingChange} value */
function summary({ shortcut, writes: [{ op, kind, key, environment }, ...more] }) {
  if (shortcut) return shortcutSummary(shortcut.keeps, key, environment);
  const verb = /** @type {Record<string, string>} */ ({ enable: 'Turn on', disable: 'Turn off', rollout: 'Roll out', delete: `Delete ${kind}` })[op] ?? `Change ${kind}`;
  return `${verb} ${key}${environment ? ` in ${environment}` : ''}${more.length > 0 ? `, and ${more.length} more` : ''}`;
}

/** Newest first. @param {Map<string, Item<PendingChange>>} all @param {(value: PendingChange) => boolean} fits */
const matching = (all, fits) => [...all.values()].filter(({ value }) => fits(value)).sort((a, b) => b.value.timeline[0].version - a.value.timeline[0].version);

/** @param {Page} page @param {Item<PendingChange>[]} items */
const list = (page, items) => (items.length === 0 ? hint('None.') : pagedTable(['Change', 'State', 'Author', 'Updated'], items, ({ key, value, updated_at: at }) => [
  [h('a', { href: page.link('releases', key) }, summary(value)), hint(value.reason)], status(value), value.authors.at(-1)?.actor, moment(at),
]));

/** @param {Page} page */
export async function releasesPage(page) {
  const all = await page.store.list('pending');
  /** @type {(title: string, fits: (state: string) => boolean) => unknown} */
  const section = (title, fits) => [h('h2', null, title), list(page, matching(all, ({ state }) => fits(state)))];
  return [heading('Releases'), hint('Changes in all environments that wait for an approval, a time or a guard.'), live(page, () => [
    section('Awaiting approval', (state) => state === 'awaiting_approval'),
    section('Scheduled and running', (state) => OPEN.slice(1).includes(state)),
    section('Lapsed', (state) => state === 'lapsed'),
    section('Finished', (state) => !OPEN.includes(state) && state !== 'lapsed'),
  ])];
}

/** What a pending change does, its warnings, and what differs from its earlier review. @param {string} key */
async function reviewOf(key) {
  const { warnings, diffs, differences = [], effects = [] } = await api.read(api.path('pending-changes', key, 'review'));
  const changed = differences.length > 0 && [
    h('section', { class: 'rule', 'aria-label': 'Differences' }, notice('This differs from what the change last showed. Resuming accepts these differences.'), differences.map(diffView)),
  ];
  return [changed, warningList(warnings), effects.length > 0 && h('ul', null, effects.map(effectView)), diffs.map(diffView)];
}

/** Without authentication, the name is only known once the user has typed it. @param {PendingChange} value */
const isAuthor = ({ authors }) => Boolean(api.token.get()) && authors.some(({ id }) => id === session.id);

/** @typedef {{editor?: string, approver?: string}} Lacked The roles that the user lacks. */

/** Why an open change has fewer buttons for this user. @param {PendingChange} value @param {Lacked} lacked */
function limits(value, lacked) {
  if (value.state !== 'awaiting_approval') return OPEN.includes(value.state) && lackNotice(lacked.editor, 'Pausing, resuming or stopping it');
  return isAuthor(value) ? hint('You requested this change, so another person must approve it.') : lackNotice(lacked.approver, 'Approving');
}

/** @param {Page} page @param {Item<PendingChange>} item @param {Lacked} lacked */
function actions(page, { key, value, version }, lacked) {
  const becomesAuthor = value.state === 'suspended' && value.needs_approval
    && notice('If you resume this, you become an author. It then needs a new approval from another person.');
  /** @type {(label: string, verb: string, more?: {class: string}) => HTMLElement} */
  const action = (label, verb, more) => button(label, async () => {
    const request = { method: 'POST', where: `${api.path('pending-changes', key)}:${verb}`, at: verb === 'approve' ? version : undefined };
    const about = verb === 'resume' && becomesAuthor;
    const review = ['approve', 'resume'].includes(verb) && (async () => ({ view: await reviewOf(key) }));
    await change({ title: `${label}: ${summary(value)}?`, about, review, label, request, environments: [], danger: verb === 'cancel' });
    await page.refresh();
  }, more);
  const [{ key: flag, environment }] = value.writes;
  const env = environment ?? page.env;
  /** @type {(label: string, verb: string, about: string) => HTMLElement} */
  const shortcut = (label, verb, about) => button(label, () => act(page, env, `${api.path('environments', env, 'flags', flag)}:${verb}`, {
    title: `${shortcutSummary(verb === 'keep', flag, env)}?`, about: h('p', null, about), label, immediate: true,
  }));
  const isRunning = value.rollout && value.step > 0 && ['active', 'paused'].includes(value.state);
  const isWaiting = value.state === 'awaiting_approval';
  const stop = (value.step > 0 && 'Cancel rollout') || (isWaiting ? 'Reject' : 'Cancel change');
  const mayStop = !lacked.editor || !lacked.approver;
  if (value.state === 'lapsed') return mayStop && action('Dismiss', 'cancel');
  return OPEN.includes(value.state) && [
    isWaiting && !lacked.approver && !isAuthor(value) && action('Approve', 'approve', { class: 'primary' }),
    !lacked.editor && isRunning && [
      value.step !== value.rollout?.steps.length && shortcut('Advance', 'advance', 'The next step starts without waiting for its time or its guards.'),
      shortcut('Keep at this percentage', 'keep', 'The split stays as it is. No further step follows, and no guard can roll it back.'),
    ],
    !lacked.editor && value.state === 'active' && action('Pause', 'pause'),
    !lacked.editor && ['paused', 'suspended'].includes(value.state) && action('Resume', 'resume'),
    mayStop && action(stop, 'cancel', { class: 'destructive' }),
  ];
}

/** @param {PendingChange} value */
const progress = ({ rollout, canary, step, state, evidence, receipt }) => [
  rollout && h('ol', { class: 'ramp', 'aria-label': 'Steps' }, withPlainNumbers(rollout.steps).map((percent, at) => h(
    'li', { class: at < step && (['rolled_back', 'cancelled'].includes(state) ? 'undone' : 'done'), 'aria-current': at === step - 1 && 'step' }, percent ? `${percent}%` : 'Canary',
  ))),
  canary?.is_serving && OPEN.includes(state) && hint(`Canary hosts: ${canary.hosts.join(', ')}`),
  evidence && !OPEN.includes(state) && (state === 'rolled_back' ? notice : hint)(`Guard: ${evidence.summary}`),
  receipt && hint(`${receipt.acknowledged} of ${receipt.connected} clients have the rollback.`, receipt.laggards.length > 0 && ` Lagging: ${receipt.laggards.join(', ')}.`,
    receipt.unreachable_nodes.length > 0 && ` Unreachable nodes: ${receipt.unreachable_nodes.join(', ')}.`),
];

/** What the guards of a rollout see now. @type {(page: Page, key: string) => Promise<HTMLElement>} */
const guards = (page, key) => polled(page, api.path('pending-changes', key, 'guards'), GUARDS_EVERY_MS, ({ items }) => items.length > 0 && table(
  ['Guard', 'State', 'Evidence'], items.map(({ guard, verdict, text }) => [h('code', null, guard), badge(words(verdict), GUARD_TONES[verdict]), text]),
));

/** The guards of the rollout that `current` names, while it is open. @type {(page: Page, current: () => Item<PendingChange> | undefined) => HTMLElement} */
const openGuards = (page, current) => {
  const element = h('div');
  let ended = new AbortController();
  let shown = '';
  const follow = async () => {
    const item = current();
    const wanted = item?.value.rollout && OPEN.includes(item.value.state) ? `${item.key} ${item.version}` : '';
    if (wanted === shown) return;
    shown = wanted;
    ended.abort();
    ended = new AbortController();
    const signal = AbortSignal.any([ended.signal, page.signal]);
    const content = item && wanted && await guards({ ...page, signal }, item.key);
    if (!signal.aborted) fill(element, content);
  };
  page.onChange(follow);
  follow();
  return element;
};

/** @param {PendingChange} value */
const timeline = (value) => table(['Time', 'Event', 'By', 'Detail'], value.timeline.map((one) => [time(one.at_ms), words(one.event), one.by, one.detail]));

/** @param {Page} page @param {string} key */
export async function releasePage(page, key) {
  const all = await page.store.list('pending');
  const first = all.get(key);
  if (!first) return [heading(key), hint('This pending change does not exist. Old ones are in the history.')];
  const [review, lacked] = await Promise.all([watch(page, () => reviewOf(key).catch(problem)), lackedForPending(page, first.value)]);
  const now = () => all.get(key) ?? first;
  return [
    live(page, () => [heading(summary(first.value), actions(page, now(), lacked)), hint(status(now().value)), limits(now().value, lacked), progress(now().value)]),
    openGuards(page, now),
    card('Change', live(review, () => review.result), h('details', null, h('summary', null, 'JSON'), h('pre', null, pretty(first.value.writes)))),
    h('h2', null, 'Timeline'), live(page, () => timeline(now().value)),
  ];
}

/**
 * The pending changes of one flag, without the finished ones of a deleted flag that had its key.
 * @param {Page} page @param {Item<FlagConfig>} flag @param {string} [createdAt]
 */
export async function flagReleases(page, flag, createdAt) {
  const [all, metrics] = await Promise.all([page.store.list('pending'), page.store.list('metric')]);
  const isIt = (/** @type {PendingWrite} */ { kind, key, environment }) => key === flag.key && (kind === 'flag' || (kind === 'policy' && environment === page.env));
  const created = createdAt ? Date.parse(createdAt) : 0;
  // The change that created the flag was requested before that.
  const isOurs = (/** @type {PendingChange} */ { state, timeline: events }) => OPEN.includes(state) || Number(events.at(state === 'applied' ? -1 : 0)?.at_ms) >= created;
  const own = () => matching(all, (value) => value.writes.some(isIt) && isOurs(value));
  const lacked = await lackedForPending(page, { writes: [{ kind: 'policy', environment: page.env, key: flag.key }], environments: [page.env] });
  const starter = lacked.editor ? h('div', null, lackNotice(lacked.editor, 'Starting a rollout')) : rolloutForm(page, flag, metrics);
  const latestRollout = () => own().find(({ value }) => value.rollout);
  const readings = openGuards(page, latestRollout);
  return [live(page, () => {
    const latest = latestRollout();
    starter.hidden = OPEN.includes(latest?.value.state ?? '');
    return latest && card('Latest rollout', hint(status(latest.value)), progress(latest.value), readings, row(actions(page, latest, lacked)), timeline(latest.value));
  }), starter, h('h2', null, 'Pending and finished changes'), live(page, () => list(page, own()))];
}
