// @ts-check
// Targeting as sentences, for the overview, the editor, the review and the history.

import { percentage } from '../builder/policy.js';
import { OPERATORS, OPTIONS, typedWords } from '../builder/rules.js';
import { isTemporal, timeWords } from '../builder/times.js';
import { address, h } from '../dom.js';
import { withPlainNumbers } from '../store.js';
import { addressOf, isGuard, variantLabel, variantTone } from './description.js';
import { badge, hint } from './layout.js';
import { splitBar } from './plots.js';
import { variantView } from './subject.js';
/** @import { FlagConfig, FlagDescription, RuleDescription } from '../openapi.js' */
/** @import { Item, Json, Page } from '../store.js' */

/**
 * @typedef {object} Wording
 * @property {string} env
 * @property {Json} [flag] Its definition.
 * @property {boolean} [withValues] Whether a variant comes with its value. A past or proposed rule may have another.
 * @property {RuleDescription} [described] The node's description of the rule.
 * @property {Json} [other] The rule that it is compared with. A shortened list starts with the values that this one lacks.
 */

const LISTED_MAX = 8;
const SLOTS_PER_PERCENT = 100;

/** `a, b or c`. @type {(words: string[], draw?: (word: string) => unknown) => unknown} */
export const anyOf = (words, draw = (word) => h('code', null, word)) => {
  const shown = words.slice(0, LISTED_MAX).map(draw);
  if (words.length > LISTED_MAX) shown.push(`${(words.length - LISTED_MAX).toLocaleString()} more`);
  return shown.map((part, at) => [at > 0 && (at === shown.length - 1 ? ' or ' : ', '), part]);
};

/** A number that is also stored as text is listed once. @param {Json} clause */
function valuesOf(clause) {
  const values =
    typeof clause.values === 'string'
      ? typedWords(clause.op, clause.values)
      : [...(clause.values ?? [])];
  if (isTemporal(clause)) return withPlainNumbers(values).map(timeWords);
  return [
    ...new Set(
      values.map((value) =>
        typeof value === 'string' && value && value === value.trim()
          ? value
          : JSON.stringify(value),
      ),
    ),
  ];
}

/** @param {Json} clause @param {Wording} wording */
function clauseSentence(clause, { env, other }) {
  const { attribute, op, negate } = clause;
  const values = valuesOf(clause);
  const shared = new Set(
    [...(other?.when ?? [])].filter((one) => one.attribute === attribute).flatMap(valuesOf),
  );
  if (values.length > LISTED_MAX)
    values.sort((a, b) => Number(shared.has(a)) - Number(shared.has(b)));
  // The form gives every time this option, which changes nothing for the clock.
  const options = OPTIONS.filter(
    ([name]) => clause[name] && !(name === 'lenient' && attribute === '$now'),
  );
  const segmentLink = (/** @type {string} */ key) =>
    h('a', { href: address(env, 'segments', key) }, key);
  return [
    op === 'in_segment' ? 'the subject' : h('b', null, attribute ?? '…'),
    ` ${OPERATORS[op][negate ? 1 : 0]}`,
    op !== 'exists' && [
      ' ',
      values.length > 0 ? anyOf(values, op === 'in_segment' ? segmentLink : undefined) : '…',
    ],
    options.length > 0 &&
      h(
        'span',
        { class: 'about' },
        ` (${options.map(([, label]) => label.toLowerCase()).join(', ')})`,
      ),
  ];
}

/** The variants that somebody gets, with their percentages. @param {Json} serve @returns {[string, number][]} */
export function sharesOf(serve) {
  if (!serve.rollout && !serve.percentages) return [[serve.variant, 100]];
  const names = serve.percentages
    ? Object.keys(serve.percentages)
    : [...serve.rollout.weights].map(({ variant }) => variant);
  return [...new Set(names)]
    .filter((name) => percentage(serve, name) > 0)
    .map((name) => [name, percentage(serve, name)]);
}

/** @param {number} percent */
const percentText = (percent) => `${Number(percent.toFixed(3))}%`;

/** @param {Json} [split] */
const splitBy = (split) =>
  split?.bucket_by && `, split by ${[split.bucket_by].flat().join(' or ')}`;

/** @param {Json} serve @param {Wording} wording */
function served(serve, { env, flag, described, withValues }) {
  const value = (/** @type {string} */ name) =>
    withValues ? variantView(name, flag?.variants[name]) : h('b', null, variantLabel(flag, name));
  if (!serve.rollout && !serve.percentages) return value(serve.variant);
  if (described?.rollout || described?.experiment) {
    const owner = h(
      'a',
      { href: addressOf(env, described) },
      described.rollout ? 'a rollout' : 'an experiment',
    );
    return [h('b', null, described.serves), splitBy(serve.rollout), ', managed by ', owner];
  }
  const { experiment, if_missing: fallback } = serve.rollout ?? {};
  const range = experiment?.layer?.range;
  return [
    sharesOf(serve).map(([name, share], at) => [
      at > 0 && ' and ',
      `${percentText(share)} `,
      value(name),
    ]),
    range && ` to ${percentText((range[1] - range[0]) / SLOTS_PER_PERCENT)} of the subjects`,
    experiment &&
      (isGuard(experiment.key) ? ' in a guarded rollout' : ` in the experiment ${experiment.key}`),
    experiment?.holdout && `, except the segment ${experiment.holdout}`,
    splitBy(serve.rollout),
    fallback && [' (', value(fallback), ' if there is nothing to split by)'],
  ];
}

/** A rule of a flag or a segment, saved or in a draft. @param {Json} rule @param {Wording} wording */
export function ruleSentence({ id, when = [], serve, rollout }, wording) {
  const conditions = [...when].map((clause, at) => [
    at > 0 ? ' and ' : 'If ',
    clauseSentence(clause, wording),
  ]);
  const share = rollout
    ? [`${percentText((100 * rollout.share) / rollout.of)} of the subjects`, splitBy(rollout)]
    : 'the subject';
  const [first, later] = serve ? ['Serve ', ', serve '] : ['Include ', ', include '];
  return [
    id && !isGuard(id) && badge(id, 'rule-name'),
    when.length > 0 ? [conditions, later] : first,
    serve ? served(serve, wording) : share,
  ];
}

/** @param {Json} prerequisite @param {string} env @param {Map<string, Item>} flags */
export const prerequisiteSentence = ({ flag: key, variants, negate }, env, flags) => [
  'Only if ',
  h('a', { href: address(env, 'flags', key) }, key),
  negate ? ' does not serve ' : ' serves ',
  anyOf([...variants].map((name) => variantLabel(flags.get(key)?.value, name))),
];

/** @param {Json} target @param {Wording} wording */
export const targetSentence = ({ subjects, variant }, wording) => [
  'If the subject is ',
  anyOf(subjects),
  ', serve ',
  served({ variant }, wording),
];

/** A whole policy as it is served, in the order of evaluation. @param {Page} page @param {FlagConfig} flag @param {Json} stored @param {Map<string, Item>} flags @param {FlagDescription} [description] */
export function sentences({ env }, flag, stored, flags, description) {
  /** @type {Json} */
  const policy = description?.served_policy ?? stored;
  const { prerequisites = [], targets = [], rules = [] } = policy;
  const wording = { env, flag, withValues: true };
  const off = () => served({ variant: policy.off_variant ?? flag.off_variant }, wording);
  const names = Object.keys(flag.variants);
  const bar = (/** @type {Json} */ serve) =>
    serve.rollout &&
    !serve.rollout.experiment &&
    splitBar(
      names.map((name) => percentage(serve, name)),
      names.map((name) => variantTone(flag, name)),
    );
  const steps = [
    ...[...prerequisites].map((one) => [
      prerequisiteSentence(one, env, flags),
      '; other subjects get ',
      off(),
    ]),
    ...[...targets].map((one) => targetSentence(one, wording)),
    ...[...rules].map((rule, at) => [
      ruleSentence(rule, { ...wording, described: description?.rules[at] }),
      bar(rule.serve),
    ]),
  ];
  const last = [
    targets.length + rules.length > 0 ? 'Otherwise, serve ' : 'Serve ',
    served(policy.default, wording),
    bar(policy.default),
  ];
  return [
    !policy.enabled && hint('Once it is turned on:'),
    h(
      'ol',
      { class: 'sentences' },
      [...steps, last].map((step) => h('li', null, step)),
    ),
    h('div', { class: 'about' }, 'While it is turned off, serve ', off()),
  ];
}
