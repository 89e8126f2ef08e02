// @ts-check
// Starting experiments, their results, and shipping a variant.

import { path, read } from '../api.js';
import { problem } from '../change.js';
import { fill, h } from '../dom.js';
import { mayEdit } from '../session.js';
import { sorted, withPlainNumbers } from '../store.js';
import { KEY, button, choices, field, form, numberField, option, select, submit } from '../ui/controls.js';
import { keptForm, unsavedNotice } from '../ui/draft.js';
import { badge, card, createLink, environmentBadge, heading, hint, linkTo, notice, objectTable, refill, row } from '../ui/layout.js';
import { picker } from '../ui/picker.js';
import { act, proceed } from '../ui/review.js';
import { lackNotice, lackedCreator, lackedEditor, lackedRole } from '../ui/rights.js';
import { figures, outlook } from './results.js';
/** @import { ExperimentConfig, ExperimentResults, FlagConfig } from '../openapi.js' */
/** @import { Item, Json, Page } from '../store.js' */
/** @import { Kept } from '../ui/draft.js' */

/** @param {ExperimentConfig} value */
const stateOf = ({ shipped, phases = [] }) => {
  if (shipped) return `shipped ${shipped}`;
  if (phases.at(-1)?.sums) return 'stopped';
  return phases.length > 0 && !phases.at(-1)?.ended_ms ? 'running' : 'ended';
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

/** @param {Page} page */
async function creation(page) {
  const [flags, metrics, segments] = await Promise.all([page.store.list('flag'), page.store.list('metric'), page.store.list('segment', page.env)]);
  if (lackedCreator(page.env)) return lackNotice(lackedCreator(page.env), 'Creating an experiment');
  const keys = sorted(flags).filter(({ value }) => !value.archived && mayEdit(page.env, value.project)).map(({ key }) => key);
  if (keys.length === 0 || metrics.size === 0) {
    return [hint('An experiment needs a metric, and a flag that you may edit.'), createLink(page, keys.length === 0 ? 'flag' : 'metric')];
  }
  const initial = { primary: sorted(metrics)[0].key, metrics: [], ...armsOf(keys[0], flags) };
  return keptForm(page.link('experiments', '+'), initial, (kept) => (
    creationForm(page, kept, variantsCard(page, kept.values, flags, keys), [...metrics.keys()], [...segments.keys()])
  ));
}

/** @param {Page} page @param {Kept<Json>} kept @param {HTMLElement} variants @param {string[]} metrics @param {string[]} segments */
function creationForm(page, { values, reset }, variants, metrics, segments) {
  const start = async () => {
    const { key, primary, weights, target, cupedDays, attributes, ends, ...body } = values;
    body.until = ends && new Date(ends).toISOString();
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
    card('Audience', row(
      numberField('Traffic %', values, 'traffic', { min: 0, max: 100, placeholder: 100 }), field('Layer', values, 'layer', { placeholder: 'Optional' }),
      picker('Holdout', values.holdout ?? '', segments, (key) => { values.holdout = key || undefined; }, { required: false, owner: values }),
    )),
    card('Analysis', row(
      field('Bucket by', values, 'bucket_by', { placeholder: 'The subject key' }), field('Breakdowns', values, 'attributes', { placeholder: 'country, platform' }),
      numberField('Target effect %', values, 'target', { min: 0, max: 100 }), numberField('CUPED look-back (days)', values, 'cupedDays', { min: 0, placeholder: 'Off' }),
    ), row(
      field('Fixed length until', values, 'ends', { type: 'datetime-local' }), option('Means per bucketing value', values, 'per_unit'),
      option('One-time treatment, such as an email', values, 'one_time'),
    ), hint('Exposures carry the values of the bucketing attribute and of up to three breakdowns.')),
    row(submit('Start experiment'), button('Discard', reset)),
  );
}

/** @param {Page} page @param {string} where @param {ExperimentResults} results */
function decision(page, where, { state, verdict, control, variants, flag }) {
  const body = { variant: verdict.winner ?? control };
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
  const draw = (/** @type {ExperimentResults} */ results) => [
    hint(badge(results.paused && results.state === 'running' ? 'paused' : results.state), `Phase ${results.phase} on `, linkTo(page, 'flags', results.flag), '. ', results.description),
    results.srm.mismatch && notice(h('b', null, 'Sample ratio mismatch. '), 'The subject counts do not fit the split, so do not trust these results.'),
    [...results.warnings].map((text) => notice(text)),
    card('Verdict', h('p', null, results.verdict.text), outlook(results), lackNotice(lacked, 'Shipping or stopping') || decision(page, where, results)),
    figures(results),
  ];
  const load = async () => {
    shown = experiments.get(key);
    refill(element, await read(path('environments', page.env, 'experiments', key, 'results')).then((found) => draw(withPlainNumbers(found)), problem));
  };
  await load();
  page.onChange(() => shown !== experiments.get(key) && load());
  return [heading(key, environmentBadge(page, page.env), button('Refresh', load)), element];
}
