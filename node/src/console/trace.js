// How a decision came about, as a tree with a line for everything that was looked at.
//
// What must hold: nothing that the node did not say, except what follows from it. `cli/trace.rs` says the same.

import { h } from './dom.js';
import { short } from './json.js';
import { percent, question } from './words.js';

/** Shares that are shown; of more only the one that is served. */
const SHARES_MAX = 8;

/** A line with what belongs under it. `holds`: true, false, or null for neither. */
function line(holds, text, ...children) {
  const mark = { true: '✓', false: '✗' }[holds] ?? '·';
  const kind = { true: 'yes', false: 'no' }[holds] ?? 'neither';
  const below = children.flat(Infinity).filter(Boolean);
  return h('li', { class: kind }, h('span', { class: 'mark' }, mark), ' ', text, below.length > 0 && h('ul', null, below));
}

/** The whole tree of an explanation. */
export function tree({ variant, trace }) {
  const cut = trace.truncated && line(null, '… and more steps than are shown; they are part of the decision');
  return h('ul', { class: 'trace' }, steps(trace.steps, variant), cut);
}

function steps(all, serves) {
  return all.map((step) => {
    switch (step.step) {
      case 'prerequisite': return prerequisite(step);
      case 'target':
        return step.variant === null
          ? line(null, 'no target names this subject')
          : line(true, `target: serves ${step.variant} to this subject`);
      case 'rule': return rule(step, serves);
      case 'default': return line(true, `default rule: serves ${serves}`, split(step.rollout));
      default: return line(null, short(step));
    }
  });
}

function prerequisite({ flag, accepts, found, holds, steps: below }) {
  const is = found === null ? 'it is missing, archived, disabled or cannot be decided' : `it is at ${found}`;
  const above = below.length === 0 && found !== null ? ', see above' : '';
  const off = holds ? '' : ': serves the off variant';
  return line(holds, `needs ${flag} ${holds === accepts.includes(found) ? '' : 'not '}at ${accepts.join(' or ')} (${is}${above})${off}`, steps(below, found));
}

/** `rule 2 beta`; a rule without an id of its own has only its place. */
function ruleName({ place, rule_id: id }) {
  return id && id !== `rule-${place + 1}` ? `rule ${place + 1} ${id}` : `rule ${place + 1}`;
}

function rule(step, serves) {
  const everybody = step.clauses.length === 0 ? ', without clauses' : '';
  const text = `${ruleName(step)}${everybody}${step.holds ? `: serves ${serves}` : ''}`;
  return line(step.holds, text, clauses(step.clauses), step.experiment && experiment(step.experiment), split(step.rollout));
}

const clauses = (all) => all.map((step) => {
  const asked = question(step.clause, step.values_more);
  if (step.clause.op !== 'in_segment') return line(step.holds, `${asked} (${found(step)})`);
  const undecided = step.outcome === 'undecided' ? ' (one of them cannot be decided, and it is in no other)' : '';
  return line(step.holds, `${asked}${undecided}`, (step.segments ?? []).map(segment));
});

function found({ clause, found: value, outcome }) {
  if (value === undefined || value === null) {
    const either = clause.negate && outcome === 'missing' ? ', so neither this nor the opposite holds' : '';
    return `the subject has none${either}`;
  }
  return `it is ${short(value, 120)}${outcome === 'wrong_type' ? ', which is of another type' : ''}`;
}

function segment(step) {
  return line(step.within, `segment ${step.segment} (${membership(step)})`, (step.rules ?? []).map(segmentRule));
}

function segmentRule(step) {
  const share = step.rollout;
  const within = share && isWithin(share.shares[0], share.bucket);
  const taken = share && line(within, `share ${range(share.shares[0])}: ${bucket('bucket', share)}`);
  const everybody = step.clauses.length === 0 ? ', without clauses' : '';
  return line(step.holds, `${ruleName(step)}${everybody}`, clauses(step.clauses), taken);
}

function membership({ by, within, rules = [] }) {
  switch (by) {
    case 'excluded': return 'excluded by its key';
    case 'included': return 'included by its key';
    case 'rule': return rules.length > 0 ? `by ${ruleName(rules.at(-1))}` : 'by a rule';
    case 'nothing': return rules.length > 0 ? 'not listed there, and no rule takes it in' : 'not listed there';
    case 'seen_before': return `${within ? 'yes' : 'no'}, see above`;
    default: return 'this cannot be decided: the segment is missing or not sound';
  }
}

function experiment({ key, holdout, layer, takes_part: part }) {
  const held = holdout && line(!holdout.held_out, `${holdout.held_out ? 'in' : 'not in'} the holdout`, holdout.segment && segment(holdout.segment));
  const [from, to] = layer?.range ?? [];
  const slots = layer && line(layer.within, `layer ${layer.layer}, slots [${from}, ${to}): ${bucket('slot', layer.slot)}`);
  return line(part, `experiment ${key} (${part ? 'takes part' : 'takes no part, so the rule is passed over'})`, held, slots);
}

function split(rollout) {
  if (!rollout) return null;
  const { bucket: number, shares = [], total } = rollout;
  const hit = shares.findIndex((share) => isWithin(share, number));
  const all = shares.length <= SHARES_MAX;
  const lines = shares.map((share, at) => (all || at === hit) && line(
    at === hit ? true : null, `${share.variant} ${percent(share.to - share.from, total)}% ${range(share)}`,
  ));
  const last = number === null ? '; so the fallback variant is served' : '';
  return line(null, `${bucket('bucket', rollout)}${last}`, lines, !all && line(null, `… and ${shares.length - (hit < 0 ? 0 : 1)} more`));
}

function bucket(what, { bucket: number, bucket_by: by, total, algorithm, input }) {
  if (number === null) return `no ${what}: ${by} of the subject is neither text nor a whole number`;
  return `${what} ${number} of ${total} = ${algorithm}(${short(input, 120)})${by === 'subject_key' ? '' : `, by ${by}`}`;
}

const range = ({ from, to }) => `[${from}, ${to})`;
const isWithin = ({ from, to }, number) => number !== null && from <= number && number < to;
