// @ts-check
// Starting experiments, their results, and shipping a variant.

import { path, read } from '../api.js';
import { problem } from '../change.js';
import { download, fill, h } from '../dom.js';
import { mayEdit } from '../session.js';
import { sorted, withPlainNumbers } from '../store.js';
import { KEY, button, choices, field, form, numberField, option, select, submit } from '../ui/controls.js';
import { keptForm, unsavedNotice } from '../ui/draft.js';
import { badge, card, createLink, environmentBadge, heading, hint, linkTo, notice, objectTable, refill, row } from '../ui/layout.js';
import { picker } from '../ui/picker.js';
import { act, proceed } from '../ui/review.js';
import { lackNotice, lackedCreator, lackedEditor, lackedRole } from '../ui/rights.js';
import { figures, outlook, recency } from './results.js';
/** @import { ExperimentConfig, ExperimentResults, FlagConfig } from '../openapi.js' */
/** @import { Item, Json, Page } from '../store.js' */
/** @import { Kept } from '../ui/draft.js' */

const POLL_MS = 1000;
/** Opening the page does not compute results again that are this recent. */
const RECENT_MS = 10_000;

/** @param {ExperimentConfig} value */
const stateOf = ({ shipped, phases = [] }) => {
  if (shipped) return `shipped ${shipped}`;
  const last = phases.at(-1);
  if (last && !last.ended_ms) return last.sums ? 'decided' : 'running';
  return last?.sums ? 'stopped' : 'ended';
};

/** @param {Page} page */
export const experimentsPage = async (page) => [
  heading('Experiments', createLink(page, 'experiment')), hint(`Compare the variants of a flag in ${page.env} by their metrics.`),
  lackNotice(lackedCreator(page.env)),
  objectTable(page, await page.store.list('experiment', page.env), ['Experiment', 'State', 'Flag', 'Metrics'], ({ key, value }) => [
    [linkTo(page, 'experiments', key), hint(value.description)], badge(stateOf(value)), linkTo(page, 'flags', value.flag), value.metrics.join(', '),
  ]),
];

/** The control and the weights that a flag starts with. @param {string} flag @param {Map<string, Item<FlagConfig>>} flags */
function armsOf(flag, flags) {
  const { variants = {}, off_variant: off = '' } = flags.get(flag)?.value ?? {};
  // An off variant of null serves the default in the code, which is neither a control nor a treatment.
  const used = Object.keys(variants).filter((name) => name !== off || variants[off] !== null);
  const control = used.includes(off) ? off : used.find((name) => variants[name] === false) ?? used[0] ?? off;
  return { flag, control, weights: Object.keys(variants).map((variant) => ({ variant, weight: Number(used.includes(variant)) })) };
}

/** @param {Page} page @param {Json} values @param {Map<string, Item<FlagConfig>>} flags @param {string[]} keys Those that may be chosen. */
function variantsCard(page, values, flags, keys) {
  const arms = h('div');
  const namesOf = (/** @type {Json} */ { weights }) => [...weights].map(({ variant }) => variant);
  const choose = (/** @type {string} */ flag) => {
    const fresh = armsOf(flag, flags);
    // The variants may have changed since the weights were entered.
    if (flag !== values.flag || String(namesOf(fresh)) !== String(namesOf(values))) Object.assign(values, fresh);
    return fill(arms, row(
      select('Control', values.control, namesOf(values), (name) => { values.control = name; }),
      [...values.weights].map((one) => numberField(`Weight of ${one.variant}`, one, 'weight', { min: 0, step: 1, required: true })),
    ));
  };
  const whyNot = (/** @type {string} */ key) => {
    const flag = flags.get(key)?.value;
    return flag && (flag.archived ? `${key} is archived.` : `An experiment on ${key} needs ${lackedEditor(page.env, flag.project)}.`);
  };
  return card('Variants', row(picker('Flag', values.flag, keys, choose, { whyNot, owner: values })), choose(values.flag));
}

const LENGTHS = ['When it has enough subjects', 'At a set time', 'When I stop it'];
const LENGTH_HINTS = [
  'The test ends after the first whole week with enough subjects, and after eight weeks at most. Harm and large effects show earlier.',
  'The end cannot change later. Harm and large effects show before it.',
  'A test without an end needs about twice the subjects.',
];

/** @param {Json} values */
function lengthCard(values) {
  const details = h('div');
  const choose = (/** @type {string} */ length) => {
    values.length = length;
    return fill(details, hint(LENGTH_HINTS[LENGTHS.indexOf(length)]), row(
      length === LENGTHS[1] && field('End', values, 'ends', { type: 'datetime-local', required: true }),
      numberField('Target effect %', values, 'target', { min: 0, max: 100, required: length === LENGTHS[0] }),
    ), hint('The target effect is the smallest lift of the primary metric that matters. Half the effect needs four times the subjects.'));
  };
  return card('Length', row(select('The test ends', values.length, LENGTHS, choose)), choose(values.length ?? LENGTHS[0]));
}

/** @param {Page} page */
async function creation(page) {
  const [flags, metrics, segments] = await Promise.all([page.store.list('flag'), page.store.list('metric'), page.store.list('segment', page.env)]);
  if (lackedCreator(page.env)) return lackNotice(lackedCreator(page.env), 'Creating an experiment');
  const keys = sorted(flags).filter(({ value }) => !value.archived && mayEdit(page.env, value.project)).map(({ key }) => key);
  if (keys.length === 0 || metrics.size === 0) {
    return [hint('An experiment needs a metric, and a flag that you may edit.'), createLink(page, keys.length === 0 ? 'flag' : 'metric')];
  }
  const initial = { primary: sorted(metrics)[0].key, metrics: [], length: LENGTHS[0], target: 5, ...armsOf(keys[0], flags) };
  return keptForm(page.link('experiments', '+'), initial, (kept) => (
    creationForm(page, kept, variantsCard(page, kept.values, flags, keys), [...metrics.keys()], [...segments.keys()])
  ));
}

/** @param {Page} page @param {Kept<Json>} kept @param {HTMLElement} variants @param {string[]} metrics @param {string[]} segments */
function creationForm(page, { values, reset }, variants, metrics, segments) {
  const start = async () => {
    const { key, primary, weights, target, cupedDays, attributes, length, ends, ...body } = values;
    if (length === LENGTHS[0]) body.until = 'auto';
    if (length === LENGTHS[1]) Object.assign(body, { until: new Date(ends).toISOString(), stop_early: true });
    body.target_effect = target && target / 100;
    body.cuped_seconds = cupedDays && Math.round(cupedDays * 86_400);
    body.breakdowns = attributes?.split(',').map((/** @type {string} */ name) => name.trim()).filter(Boolean);
    body.metrics = [...new Set([primary, ...body.metrics])];
    if ([...weights].some((one) => one.weight !== 1)) body.weights = [...weights].filter((one) => one.weight > 0);
    const about = unsavedNotice(page.env, body.flag);
    const where = `${path('environments', page.env, 'experiments', key)}:start`;
    const written = await act(page, page.env, where, { title: `Start ${key} in ${page.env}?`, about, label: 'Start', body });
    if (written) reset();
    proceed(page, written, page.link('experiments', key));
  };
  return form(
    start, row(field('Key', values, 'key', KEY), field('Hypothesis', values, 'description')),
    variants,
    card(
      'Metrics', row(select('Primary metric', values.primary, metrics, (key) => { values.primary = key; })),
      choices('Also measure', metrics, values.metrics),
    ),
    lengthCard(values),
    card('Audience', row(
      numberField('Traffic %', values, 'traffic', { min: 0, max: 100, placeholder: 100 }), field('Layer', values, 'layer', { placeholder: 'Optional' }),
      picker('Holdout', values.holdout ?? '', segments, (key) => { values.holdout = key || undefined; }, { required: false, owner: values }),
    )),
    card('Analysis', row(
      field('Bucket by', values, 'bucket_by', { placeholder: 'The subject key' }), field('Breakdowns', values, 'attributes', { placeholder: 'country, platform' }),
      numberField('CUPED look-back (days)', values, 'cupedDays', { min: 0, placeholder: 'Off' }),
    ), row(
      option('Means per bucketing value', values, 'per_unit'),
      option('One-time treatment, such as an email', values, 'one_time'),
    ), hint('Exposures carry the values of the bucketing attribute and of up to three breakdowns.')),
    row(submit('Start experiment'), button('Discard', reset)),
  );
}

/** @param {Page} page @param {string} where @param {ExperimentResults} results */
function decision(page, where, { state, verdict, control, variants, flag, earlier_phases: earlier = [] }) {
  const body = { variant: verdict.winner ?? earlier.map((one) => one.verdict.winner).filter(Boolean).at(-1) ?? control };
  return ['running', 'stopped'].includes(state) && row(
    select('Variant to ship', body.variant, [...variants].map((one) => one.variant), (name) => { body.variant = name; }),
    button('Ship', async () => act(page, page.env, `${where}:ship`, {
      title: `Ship ${body.variant} in ${page.env}?`, label: 'Ship', body,
      about: [`The experiment ends, and ${flag} serves ${body.variant} to its audience.`, unsavedNotice(page.env, flag)],
    }), { class: 'primary' }),
    state === 'running' && button('Stop', () => act(page, page.env, `${where}:stop`, {
      title: `Stop the experiment in ${page.env}?`, danger: true,
      about: `Its rule is removed from ${flag}. Subjects whose window is still open never count, unless the treatment is one-time. The results wait two days for late events.`, label: 'Stop',
    }), { class: 'destructive' }),
  );
}

/** @param {Page} page @param {string} key */
export async function experimentPage(page, key) {
  if (key === '+') return [heading('Create experiment', environmentBadge(page, page.env)), await creation(page)];
  const [where, element] = [path('environments', page.env, 'experiments', key), h('div')];
  const experiments = await page.store.list('experiment', page.env);
  const lacked = await lackedRole(page, { kind: 'experiment', environment: page.env, key });
  let shown = experiments.get(key);
  const metrics = await page.store.list('metric');
  const source = path('environments', page.env, 'experiments', key, 'results');
  const status = h('p', { class: 'about', role: 'status' });
  /** @type {{phase?: number, metric?: string}} */
  const query = {};
  const show = (/** @type {typeof query} */ change) => Object.assign(query, change) && load();
  const saveCsv = async () => download(`${key}.csv`, String(await read(source, { ...query, format: 'csv', max_age: '1d' })));
  const draw = (/** @type {ExperimentResults} */ results) => {
    const hasData = !results.computing || results.age_seconds !== undefined;
    const others = [...metrics.keys()].filter((metric) => !shown?.value.metrics.includes(metric));
    return [
      hint(badge(results.paused && results.state === 'running' ? 'paused' : results.state), `Phase ${results.phase} on `, linkTo(page, 'flags', results.flag), '. ', results.description),
      results.srm.mismatch && notice(h('b', null, 'Sample ratio mismatch. '), 'The subject counts do not fit the split, so do not trust these results.'),
      hasData && [...results.warnings].map((text) => notice(text)),
      card(
        'Verdict', h('p', null, results.verdict.text), outlook(results),
        results.earlier_phases?.map(({ phase, verdict }) => h('p', null, h('b', null, `Phase ${phase}${verdict.provisional ? ' (provisional)' : ''}: `), verdict.text)),
        lackNotice(lacked, 'Shipping or stopping') || decision(page, where, results),
      ),
      row(
        Number(shown?.value.phases?.length) > 1
          && select('Phase', String(results.phase), shown?.value.phases?.map((one) => String(one.number)) ?? [], (phase) => show({ phase: Number(phase) })),
        others.length > 0 && select('Exploratory metric', query.metric ?? '', ['', ...others], (metric) => show({ metric })),
        hasData && button('Download CSV', saveCsv),
      ),
      hasData && figures(results),
    ];
  };
  let loads = 0;
  /** Shows the node's latest results at once, and then new ones if those are older than this. */
  const load = async (oldestMs = 0) => {
    const number = ++loads;
    const began = performance.now();
    shown = experiments.get(key);
    for (let maxAge = oldestMs; !page.signal.aborted; maxAge = oldestMs + Math.ceil(performance.now() - began) + POLL_MS) {
      const found = await read(source, { ...query, max_age: `${maxAge}ms` }).then(withPlainNumbers, (why) => ({ why }));
      if (number !== loads) return;
      if ('why' in found) refill(element, problem(found.why));
      else if (maxAge === oldestMs || !found.computing) refill(element, draw(found));
      fill(status, !('why' in found) && recency(found));
      if ('why' in found || !found.computing) return;
      await new Promise((resolve) => { setTimeout(resolve, POLL_MS); });
    }
  };
  load(RECENT_MS);
  page.onChange(() => shown !== experiments.get(key) && load());
  return [heading(key, environmentBadge(page, page.env), button('Refresh', () => load())), status, element];
}
