// @ts-check
// The form that starts a rollout.

import { path } from '../api.js';
import { suggested } from '../builder/policy.js';
import { h } from '../dom.js';
import { button, field, form, iconButton, numberField, select, submit } from '../ui/controls.js';
import { keptForm, unsavedNotice } from '../ui/draft.js';
import { card, hint, refill, row } from '../ui/layout.js';
import { act } from '../ui/review.js';
/** @import { FlagConfig, Metric, RolloutGuard } from '../openapi.js' */
/** @import { Item, Json, Page } from '../store.js' */
/** @import { Kept } from '../ui/draft.js' */

/** @typedef {RolloutGuard & {loss?: number, unit?: string}} Guard As the form holds it. */
/** @typedef {Map<string, Item<Metric>>} Metrics */

const STEP = String.raw`\s*\d*\.?\d+\s*%?\s*`;

const UNITS = [['percent', '% of the metric'], ['points', 'percentage points'], ['amount', 'per subject']];

/** A guard as the API takes it. @param {Guard} guard @returns {RolloutGuard} */
function requested({ loss = 0, unit, ...guard }) {
  if (!guard.metric) return guard;
  return unit === 'percent' ? { ...guard, tolerate_percent: loss } : { ...guard, tolerate_absolute: unit === 'points' ? loss / 100 : loss };
}

/** @param {Guard[]} guards @param {Metrics} metrics */
function guardList(guards, metrics) {
  const list = h('div');
  const fields = (/** @type {Guard} */ guard) => (guard.unit ? [
    select('Guard metric', guard.metric ?? '', [...metrics.keys()], (metric) => { guard.metric = metric; }),
    numberField('Tolerated loss', guard, 'loss', { required: true, min: 0 }), select('Unit', guard.unit, UNITS, (unit) => { guard.unit = unit; }),
  ] : [
    field('Prometheus query', guard, 'query', { required: true }), numberField('Minimum', guard, 'min'), numberField('Maximum', guard, 'max'),
  ]);
  /** @type {(start: number, removed: number, ...added: Guard[]) => void} */
  const splice = (...edit) => {
    guards.splice(...edit);
    refill(list, guards.map((guard, at) => row(fields(guard), iconButton('×', 'Remove guard', () => splice(at, 1)))));
  };
  splice(0, 0);
  const [metric] = metrics.keys();
  return [list, row(
    button('Add metric guard', () => splice(guards.length, 0, { metric, loss: 10, unit: 'percent' }), { disabled: !metric }),
    button('Add query guard', () => splice(guards.length, 0, {})),
  )];
}

/** @param {Page} page @param {Item<FlagConfig>} flag @param {Metrics} metrics @param {Kept<Json>} kept */
function startForm(page, { key, value }, metrics, { values: typed, reset }) {
  const variants = Object.keys(value.variants);
  /** @type {Guard[]} */
  const guards = typed.guards;
  const start = async () => {
    const { steps, minutes, hours, ...rest } = typed;
    const body = {
      ...rest,
      steps: steps.split(',').map(parseFloat),
      every_seconds: Math.round(minutes * 60),
      hold_max_seconds: hours && Math.round(hours * 3600),
      guards: guards.length > 0 ? guards.map(requested) : undefined,
    };
    const written = await act(page, page.env, `${path('environments', page.env, 'flags', key)}:rollout`, {
      title: `Roll out ${typed.variant} of ${key} in ${page.env}?`, label: 'Start', body, about: unsavedNotice(page.env, key),
    });
    if (written) reset();
  };
  const hasMore = ['bucket_by', 'rule', 'failures', 'hours'].some((name) => typed[name] !== undefined);
  return form(
    start,
    row(
      select('Variant', typed.variant, variants, (name) => { typed.variant = name; }),
      field('Steps (%)', typed, 'steps', { required: true, pattern: `${STEP}(,${STEP})*`, title: 'Enter percentages with commas, such as 5, 25, 100.' }),
      numberField('Minutes between steps', typed, 'minutes', { required: true }),
      numberField('Canary hosts', typed, 'canary', { min: 1, max: 100, step: 1, placeholder: 'None' }),
    ),
    hint('With canary hosts, only that many hosts serve the variant first. The rollout is rolled back if their processes keep crashing or hanging. To catch errors too, add a guard.'),
    hint('Each guard must allow a step, and rolls back on a regression. A flag that already has a split continues from there.'),
    guardList(guards, metrics),
    h('details', { open: hasMore }, h('summary', null, 'More options'), row(
      field('Bucket by', typed, 'bucket_by'), field('Continue rule', typed, 'rule'),
      numberField('Query failures in a row', typed, 'failures', { min: 1, step: 1 }), numberField('Roll back if held (hours)', typed, 'hours', { min: 0 }),
    )),
    row(submit('Start rollout'), button('Discard', reset)),
  );
}

/** @param {Page} page @param {Item<FlagConfig>} flag @param {Metrics} metrics */
export function rolloutForm(page, flag, metrics) {
  const initial = { steps: '1, 5, 25, 50, 100', minutes: 60, variant: suggested(flag.value), guards: [] };
  return card('Start a rollout', keptForm(page.link('flags', flag.key, 'releases'), initial, (kept) => startForm(page, flag, metrics, kept)));
}
