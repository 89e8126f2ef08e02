// @ts-check
// Pending changes: the approvals inbox, schedules, and rollouts with their timeline.

import * as api from '../api.js';
import { change, problem, warningList } from '../change.js';
import { fill, h, moment } from '../dom.js';
import { pretty } from '../json.js';
import { withPlainNumbers } from '../store.js';
import { button, field, form, numberField, select, submit } from '../ui/controls.js';
import { unsavedNotice } from '../ui/draft.js';
import { badge, card, heading, hint, live, notice, pagedTable, row, table, watch } from '../ui/layout.js';
import { act, diffView } from '../ui/review.js';
/** @import { Item, Json, Page } from '../store.js' */

const OPEN = ['awaiting_approval', 'active', 'paused', 'suspended'];

/** @type {Record<string, string>} */
const TONES = { awaiting_approval: 'warn', suspended: 'warn', applied: 'yes', rolled_back: 'no', lapsed: 'no' };

/** @param {number} ms */
const time = (ms) => new Date(Number(ms)).toLocaleString(undefined, { dateStyle: 'medium', timeStyle: 'long' });

/** @param {string} name */
const words = (name) => name.replace('_', ' ');

/** @param {Json} value */
function status({ state, step, held, due_ms: due, at_ms: at }) {
  if (state !== 'active') return [badge(words(state), TONES[state]), at && !step && OPEN.includes(state) && `for ${time(at)}`];
  if (held) return [badge('held', 'warn'), held];
  return step > 0 ? [badge('running', 'yes'), `next step ${time(due)}`] : [badge('scheduled'), time(due)];
}

/** @param {Json} value */
function summary({ writes: [{ op, kind, key, environment }, ...more] }) {
  const verb = /** @type {Json} */ ({ enable: 'Turn on', disable: 'Turn off', rollout: 'Roll out', delete: `Delete ${kind}` })[op] ?? `Change ${kind}`;
  return `${verb} ${key}${environment ? ` in ${environment}` : ''}${more.length > 0 ? `, and ${more.length} more` : ''}`;
}

/** Newest first. @param {Map<string, Item>} all @param {(value: Json) => boolean} fits */
const matching = (all, fits) => [...all.values()].filter(({ value }) => fits(value)).sort((a, b) => b.value.timeline[0].version - a.value.timeline[0].version);

/** @param {Page} page @param {Item[]} items */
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
    section('Finished', (state) => !OPEN.includes(state)),
  ])];
}

/** What a pending change does, and its warnings. @param {string} key */
const reviewOf = (key) => api.read(api.path('pending-changes', key, 'review')).then(
  ({ warnings, diffs }) => [warningList(warnings), diffs.map(diffView)], problem,
);

/** @param {Page} page @param {Item} item */
function actions(page, { key, value, version }) {
  /** @type {(label: string, verb: string, more?: Json) => HTMLElement} */
  const action = (label, verb, more) => button(label, async () => {
    const request = { method: 'POST', where: `${api.path('pending-changes', key)}:${verb}`, at: verb === 'approve' ? version : undefined };
    const about = h('div');
    if (['approve', 'resume'].includes(verb)) reviewOf(key).then((review) => fill(about, review));
    await change({ title: `${label}: ${summary(value)}?`, about, label, request, environments: [], danger: verb === 'cancel' });
    await page.refresh();
  }, more);
  const isWaiting = value.state === 'awaiting_approval';
  const stop = (value.step > 0 && 'Abort') || (isWaiting ? 'Reject' : 'Cancel change');
  return OPEN.includes(value.state) && [
    isWaiting && action('Approve', 'approve', { class: 'primary' }),
    value.state === 'active' && action('Pause', 'pause'),
    ['paused', 'suspended'].includes(value.state) && action('Resume', 'resume'),
    action(stop, 'cancel'),
  ];
}

/** @param {Json} value */
const progress = ({ rollout, step, state, evidence, receipt }) => [
  rollout && h('ol', { class: 'ramp', 'aria-label': 'Steps' }, withPlainNumbers(rollout.steps).map((/** @type {number} */ percent, /** @type {number} */ at) => h(
    'li', { class: at < step && (['rolled_back', 'cancelled'].includes(state) ? 'undone' : 'done'), 'aria-current': at === step - 1 && 'step' }, `${percent}%`,
  ))),
  evidence && (state === 'rolled_back' ? notice : hint)(`Guard: ${evidence.summary}`),
  receipt && hint(`${receipt.acknowledged} of ${receipt.connected} clients have the rollback.`, receipt.laggards.length > 0 && ` Lagging: ${receipt.laggards.join(', ')}.`,
    receipt.unreachable_nodes.length > 0 && ` Unreachable nodes: ${receipt.unreachable_nodes.join(', ')}.`),
];

/** @param {Json} value */
const timeline = (value) => table(['Time', 'Event', 'By', 'Detail'], value.timeline.map((/** @type {Json} */ one) => [time(one.at_ms), words(one.event), one.by, one.detail]));

/** @param {Page} page @param {string} key */
export async function releasePage(page, key) {
  const all = await page.store.list('pending');
  const first = all.get(key);
  if (!first) return [heading(key), hint('This pending change does not exist. Old ones are in the history.')];
  const review = await watch(page, () => reviewOf(key));
  const now = () => all.get(key) ?? first;
  return [
    live(page, () => [heading(summary(first.value), actions(page, now())), hint(status(now().value)), progress(now().value)]),
    card('Change', live(review, () => review.result), h('details', null, h('summary', null, 'JSON'), h('pre', null, pretty(first.value.writes)))),
    h('h2', null, 'Timeline'), live(page, () => timeline(now().value)),
  ];
}

/** @param {Page} page @param {Item} flag @param {Map<string, Item>} metrics */
function startForm(page, { key, value }, metrics) {
  const variants = Object.keys(value.variants);
  /** @type {Json} */
  const typed = { steps: '1, 5, 25, 50, 100', minutes: 60, variant: variants.find((name) => name !== value.off_variant) ?? variants[0] };
  const start = () => {
    const { steps, minutes, ...rest } = typed;
    const body = { ...rest, steps: steps.split(',').map(parseFloat), every_seconds: Math.round(minutes * 60) };
    return act(page, page.env, `${api.path('environments', page.env, 'flags', key)}:rollout`, {
      title: `Roll out ${typed.variant} of ${key} in ${page.env}?`, label: 'Start', body,
      about: [hint(`This turns the flag on. Steps: ${steps} percent.`), unsavedNotice(page.env, key)],
    });
  };
  return card('Start a rollout', form(start, row(
    select('Variant', typed.variant, variants, (name) => { typed.variant = name; }),
    field('Steps (%)', typed, 'steps', { required: true, pattern: '[0-9.,% ]+' }), numberField('Minutes between steps', typed, 'minutes', { required: true }),
  ), hint('A guard rolls back on a regression. Choose a metric or a query.'), row(
    select('Guard metric', '', [['', 'None'], ...metrics.keys()], (metric) => { typed.metric = metric || undefined; }),
    field('Prometheus query', typed, 'query'), numberField('Maximum', typed, 'max'), submit('Start rollout'),
  )));
}

/** The pending changes of one flag. @param {Page} page @param {Item} flag */
export async function flagReleases(page, flag) {
  const [all, metrics] = await Promise.all([page.store.list('pending'), page.store.list('metric')]);
  const isIt = (/** @type {Json} */ { kind, key, environment }) => key === flag.key && (kind === 'flag' || (kind === 'policy' && environment === page.env));
  const own = () => matching(all, ({ writes }) => writes.some(isIt));
  const starter = startForm(page, flag, metrics);
  return [live(page, () => {
    const latest = own().find(({ value }) => value.rollout);
    starter.hidden = OPEN.includes(latest?.value.state);
    return latest && card('Latest rollout', hint(status(latest.value)), progress(latest.value), row(actions(page, latest)), timeline(latest.value));
  }), starter, h('h2', null, 'Pending and finished changes'), live(page, () => list(page, own()))];
}
