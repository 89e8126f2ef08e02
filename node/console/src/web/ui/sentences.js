// @ts-check
// A flag's saved targeting as sentences, with the values that it serves.

import { percentage } from '../builder/policy.js';
import { OPERATORS, OPTIONS } from '../builder/rules.js';
import { h } from '../dom.js';
import { addressOf, variantLabel } from './description.js';
import { hint, linkTo } from './layout.js';
import { splitBar } from './plots.js';
import { variantView } from './subject.js';
/** @import { FlagConfig, FlagDescription, RuleDescription } from '../openapi.js' */
/** @import { Item, Json, Page } from '../store.js' */

const LISTED_MAX = 6;

/** `a, b or c`. @param {unknown[]} parts @param {number} [total] */
function anyOf(parts, total = parts.length) {
  const shown = total > LISTED_MAX ? [...parts.slice(0, LISTED_MAX), `${(total - LISTED_MAX).toLocaleString()} more`] : parts;
  return shown.map((part, at) => [at > 0 && (at === shown.length - 1 ? ' or ' : ', '), part]);
}

/** @param {unknown[]} values */
const codes = (values) => anyOf(values.slice(0, LISTED_MAX).map((value) => h('code', null, typeof value === 'string' && value ? value : JSON.stringify(value))), values.length);

/** @param {string} verb */
const negated = (verb) => (verb.startsWith('is') ? verb.replace('is', 'is not') : `does not ${verb.replace(/^(\w+?)(?:(?<=ch)e)?s\b/, '$1')}`);

/** @param {Page} page @param {Json} clause */
function clauseSentence(page, clause) {
  const { attribute, op, negate } = clause;
  const values = [...clause.values ?? []];
  const known = { ...OPERATORS, exists: 'exists', in_segment: 'is in the segment' }[String(op)] ?? op;
  const verb = /^\w/.test(known) ? known : `is ${known}`;
  const options = OPTIONS.filter(([name]) => clause[name]).map(([, label]) => label.toLowerCase());
  return [
    attribute ? h('b', null, attribute) : 'the subject', ` ${negate ? negated(verb) : verb} `,
    op === 'in_segment' ? anyOf(values.map((key) => linkTo(page, 'segments', key))) : codes(values),
    options.length > 0 && h('span', { class: 'about' }, ` (${options.join(', ')})`),
  ];
}

/**
 * What a rule serves. The node words a split that a rollout or an experiment manages, since that covers only some subjects.
 * @param {string} env @param {FlagConfig} flag @param {Json} serve @param {Partial<RuleDescription>} [described]
 */
function served(env, flag, serve, described = {}) {
  const value = (/** @type {string} */ name) => variantView(name, flag.variants[name]);
  if (!serve.rollout) return value(serve.variant);
  const names = Object.keys(flag.variants);
  const shares = names.map((name) => Number(percentage(serve, name).toFixed(3)));
  const isManaged = described.rollout ?? serve.rollout.experiment;
  const owner = (described.rollout ?? described.experiment) && h('a', { href: addressOf(env, described) }, described.rollout ? 'a rollout' : 'an experiment');
  const by = [serve.rollout.bucket_by ?? []].flat().join(', ');
  return [
    isManaged ? [h('b', null, described.serves), owner && [', managed by ', owner]] : 'a split', by && ` by ${by}`, !isManaged && splitBar(shares),
    h('div', { class: 'shares' }, names.map((name, at) => shares[at] > 0 && h(
      'div', { class: `legend series-${at % 6}` }, !isManaged && `${shares[at]}% `, value(name),
    ))),
  ];
}

/** @param {Page} page @param {FlagConfig} flag @param {Json} policy @param {Map<string, Item>} flags @param {FlagDescription} [description] */
export function sentences(page, flag, policy, flags, description) {
  const { prerequisites = [], targets = [], rules = [] } = policy;
  /** @type {(what: Json, described?: RuleDescription) => unknown} */
  const serve = (what, described) => served(page.env, flag, what, described);
  const off = { variant: policy.off_variant ?? flag.off_variant };
  const steps = [
    ...prerequisites.map((/** @type {Json} */ { flag: key, variants, negate }) => [
      'If ', linkTo(page, 'flags', key), negate ? ' serves ' : ' does not serve ', codes([...variants].map((name) => variantLabel(flags.get(key)?.value, name))), ', serve ', serve(off),
    ]),
    ...targets.map((/** @type {Json} */ { subjects, variant }) => ['If the subject is ', codes(subjects), ', serve ', serve({ variant })]),
    ...rules.map((/** @type {Json} */ rule, /** @type {number} */ at) => [
      rule.when?.length > 0 ? ['If ', rule.when.map((/** @type {Json} */ clause, /** @type {number} */ n) => [n > 0 && ' and ', clauseSentence(page, clause)]), ', serve '] : 'Serve ',
      serve(rule.serve, description?.rules[at]),
    ]),
  ];
  const last = [steps.length > 0 ? 'Otherwise, serve ' : 'To all subjects, serve ', serve(policy.default)];
  return [
    !policy.enabled && hint('Once it is turned on:'),
    h('ol', { class: 'sentences' }, [...steps, last].map((step) => h('li', null, step))),
    h('div', { class: 'about' }, 'While it is turned off, serve ', serve(off)),
  ];
}
