// Policies in words. The command line says the same (`cli/lists.rs`, `cli/trace.rs`).

import { counted } from './dom.js';
import { short } from './json.js';

/** Values of a clause that are shown. */
const VALUES_MAX = 8;

/** A weight as a share of all, with one decimal where it has one. */
export function percent(weight, total) {
  return Math.round((weight * 1000) / Math.max(total, 1)) / 10;
}

const sum = (weights) => weights.reduce((all, one) => all + one.weight, 0);

/**
 * The percentage of each variant, over all its ranges.
 * @returns {Map<string, number>}
 */
export function percentages(serve) {
  const weights = serve.rollout?.weights ?? [{ variant: serve.variant, weight: 1 }];
  const ranges = Map.groupBy(weights.filter((one) => one.weight > 0), (one) => one.variant);
  return new Map([...ranges].map(([variant, some]) => [variant, (sum(some) * 100) / sum(weights)]));
}

/** What is served: a variant, or shares of several. */
export function served(serve) {
  if (!serve.rollout) return serve.variant;
  const { key, layer, holdout } = serve.rollout.experiment ?? {};
  return [
    [...percentages(serve)].map(([variant, share]) => `${Number(share.toFixed(3))}% ${variant}`).join(' / '),
    key && ` in experiment ${key}`,
    layer && `, for ${(layer.range[1] - layer.range[0]) / 100}% of layer ${layer.key}`,
    holdout && `, except holdout ${holdout}`,
  ].join('');
}

/** A policy in a few words. */
export function summary(policy) {
  const parts = [['prerequisites', 'prerequisite'], ['targets', 'target'], ['rules', 'rule']];
  const counts = parts.filter(([name]) => policy[name]?.length).map(([name, one]) => counted(policy[name].length, one));
  const rest = served(policy.default);
  return counts.length > 0 ? `${counts.join(', ')}, else ${rest}` : rest;
}

/** What a flag serves that is switched on for the first time: of two variants the other one (`raft-store/src/plan.rs`). */
export function servedFirst({ variants, off_variant: off }) {
  const others = Object.keys(variants).filter((name) => name !== off);
  return others.length === 1 ? others[0] : off;
}

export const OPERATORS = {
  in: 'is', contains: 'contains', starts_with: 'starts with', ends_with: 'ends with', matches: 'matches',
  lt: '<', lte: '≤', gt: '>', gte: '≥', before: 'is before', after: 'is after', in_cidr: 'is in the network',
  semver_eq: 'is version', semver_lt: 'is a version <', semver_lte: 'is a version ≤',
  semver_gt: 'is a version >', semver_gte: 'is a version ≥',
};

const OPTIONS = {
  ignore_case: 'ignoring case', lenient: 'lenient', inclusive: 'inclusive', whole_items: 'whole list items', if_missing: 'or missing',
};

/** What a clause asks. `more`: values that are not even here. */
export function question({ attribute, op, values = [], negate, ...options }, more = 0) {
  if (op === 'exists') return `${attribute} ${negate ? 'does not exist' : 'exists'}`;
  const shown = values.slice(0, VALUES_MAX).map((value) => (op === 'in_segment' ? value : short(value, 48)));
  const left = values.length - shown.length + more;
  const list = `${shown.join(' or ')}${left > 0 ? ` … and ${left} more` : ''}`;
  if (op === 'in_segment') return `${negate ? 'not ' : ''}in the segment ${list}`;
  const notes = Object.keys(OPTIONS).filter((name) => options[name]).map((name) => ` (${OPTIONS[name]})`).join('');
  return `${negate ? 'not: ' : ''}${attribute} ${OPERATORS[op] ?? op} ${list || 'nothing'}${notes}`;
}

/** All clauses of a rule. */
export const condition = (clauses = []) => (
  clauses.length === 0 ? 'all subjects' : clauses.map((clause) => question(clause)).join(', and ')
);
