// @ts-check
// The rule list of a policy or segment. Edited values are sent as text, which the node reads.

import { h } from '../dom.js';
import { button, explained, field, iconButton, input, option, select } from '../ui/controls.js';
import { badge, card, hint, refill, row } from '../ui/layout.js';
import { picker, suggesting } from '../ui/picker.js';
/** @import { Json } from '../store.js' */
/** @import { Suggestions } from './suggestions.js' */

const SUGGESTED_VALUES_MAX = 8;

export const OPERATORS = {
  in: 'is', contains: 'contains', starts_with: 'starts with', ends_with: 'ends with', matches: 'matches',
  lt: '<', lte: '≤', gt: '>', gte: '≥', before: 'is before', after: 'is after', in_cidr: 'is in the network',
  semver_eq: 'is version', semver_lt: 'is a version <', semver_lte: 'is a version ≤',
  semver_gt: 'is a version >', semver_gte: 'is a version ≥',
};
const NAMES = Object.entries({ ...OPERATORS, exists: 'exists', in_segment: 'is in segment' });
const TEXT = ['in', 'contains', 'starts_with', 'ends_with', 'matches'];
const COMPARING = Object.keys(OPERATORS);

/** Each option with its label, operators and explanation. @type {[string, string, string[], string][]} */
export const OPTIONS = [
  ['ignore_case', 'Ignore case', TEXT, 'Treats DE and de as the same.'],
  ['inclusive', 'Include the exact time', ['before', 'after'], 'Also matches at that very moment.'],
  ['lenient', 'Accept loose formats', COMPARING, 'Also reads numbers sent as text, and versions such as 24.04.'],
  ['if_missing', 'Match if missing', COMPARING, 'Also matches subjects without this attribute.'],
  ['whole_items', 'Whole list items', ['contains'], 'In a list, an item must equal the value.'],
];

/** The words that give these values. An unquoted number stands for the number and its digits. @param {Json} clause */
export function valueWords({ op, values: list = [] }) {
  const values = [...list];
  const typed = new Set(values.filter((one) => typeof one !== 'string').map((one) => JSON.stringify(one)));
  const needsQuotes = (/** @type {string} */ text) => /^$|^["\s]|\s$|[\r\n]/.test(text)
    || (op !== 'matches' && text.includes(',')) || (op === 'in' && /^(-?[\d.]+|true|false)$/.test(text));
  return values.filter((one) => !typed.has(one))
    .map((one) => (typeof one === 'string' && !needsQuotes(one) ? one : JSON.stringify(one)));
}

/** @param {Json} clause */
const separatorOf = ({ op }) => (op === 'matches' ? '\n' : ', ');

/** @type {(clause: Json) => string} */
const valuesText = (clause) => (
  Array.isArray(clause.values ?? []) ? valueWords(clause).join(separatorOf(clause)) : clause.values
);

/**
 * Buttons that add a known value to a clause's field, or complete the word that is being typed.
 * @type {(clause: Json, known: string[], control: HTMLTextAreaElement) => unknown}
 */
const valueButtons = (clause, known, control) => {
  const text = control.value;
  const pattern = clause.op === 'matches' ? /[^\n]+/g : /\s*"(?:[^"\\]|\\.)*"|[^,\n]+/g;
  const typed = (text.match(pattern) ?? []).map((word) => word.trim());
  const last = text.endsWith(typed.at(-1) ?? ',') ? typed.at(-1) : undefined;
  const unused = known.filter((word) => !typed.includes(word));
  const isOpen = last && !known.includes(last);
  const completions = isOpen ? unused.filter((word) => word.toLowerCase().startsWith(last.toLowerCase())) : [];
  const kept = completions.length > 0 ? typed.slice(0, -1) : typed;
  const words = (completions.length > 0 ? completions : unused).slice(0, SUGGESTED_VALUES_MAX);
  return words.length > 0 && ['In use: ', words.map((word) => button(word, () => {
    control.value = [...kept.filter(Boolean), word].join(separatorOf(clause));
    control.focus();
    control.dispatchEvent(new Event('input', { bubbles: true }));
  }, { 'aria-label': `Add ${word}` }))];
};

/** @param {Json} clause @param {string} op */
function setOperator(clause, op) {
  clause.values = op === 'exists' || [op, clause.op].includes('in_segment') ? [] : valuesText(clause).replaceAll(/"([\d.]+)"/g, '$1');
  clause.op = op;
  if (op === 'in_segment') delete clause.attribute;
  if (/^(semver|before|after)/.test(op)) clause.lenient = true;
  for (const [name, , operators] of OPTIONS) if (!operators.includes(op)) delete clause[name];
}

/**
 * @param {Json} clause @param {string[]} segments @param {() => void} redraw @param {HTMLElement} remove
 * @param {Suggestions} [known]
 */
const clauseFields = (clause, segments, redraw, remove, known) => {
  const { op } = clause;
  const options = OPTIONS.filter(([, , operators]) => operators.includes(op));
  const placeholder = { before: '2030-01-31', after: '2030-01-31', in_cidr: '10.0.0.0/8', matches: 'One per line' }[String(op)];
  const isChoice = op === 'in_segment' && Array.isArray(clause.values) && clause.values.length <= 1;
  const values = isChoice
    ? picker('Segment', clause.values[0] ?? '', segments, (key) => { clause.values = [key]; }, { owner: clause })
    : input('Values', valuesText(clause), (text) => { clause.values = text; }, { rows: 1, placeholder: placeholder ?? 'Separate with commas' });
  const attribute = field('Attribute', clause, 'attribute', {
    required: true, placeholder: 'email, subject_key or $now',
  });
  const control = values.querySelector('textarea');
  const suggested = h('div', { class: 'suggested' });
  const suggest = () => control && op !== 'exists' && refill(
    suggested, valueButtons(clause, op === 'in_segment' ? segments : known?.values(clause) ?? [], control),
  );
  return h('div', { class: 'clause', oninput: suggest }, row(
    op !== 'in_segment' && suggesting(attribute, () => known?.attributes() ?? []),
    option('Not', clause, 'negate'),
    select('Operator', op, NAMES, (next) => {
      setOperator(clause, next);
      if (next === 'in_segment') clause.values = segments.length === 1 ? [segments[0]] : [];
      redraw();
    }),
    op !== 'exists' && values, remove,
  ), suggest(), options.length > 0 && h(
    'details', { open: options.some(([name]) => clause[name]) },
    h('summary', null, 'Options'), row(options.map(([name, label, , text]) => explained(option(label, clause, name), text))),
  ));
};

/** @type {(label: string, list: unknown[], at: number, redraw: () => void) => HTMLElement} */
export const removeButton = (label, list, at, redraw) => iconButton('×', label, () => {
  list.splice(at, 1);
  redraw();
});

/** @type {(label: string, object: Json, name: string, item: Json, redraw: () => void) => HTMLElement} */
export const addButton = (label, object, name, item, redraw) => button(label, () => {
  (object[name] ??= []).push(item);
  redraw();
});

/** The conditions in `owner.when`. @type {(owner: Json, segments: string[], redraw: () => void, suggestions?: Suggestions) => unknown} */
export const conditionFields = (owner, segments, redraw, suggestions) => [
  owner.when?.length > 0
    ? [...owner.when].map((clause, at) => clauseFields(clause, segments, redraw, removeButton('Remove condition', owner.when, at, redraw), suggestions))
    : hint('No conditions.'),
  addButton('Add condition', owner, 'when', { op: 'in', values: '' }, redraw),
];

/** @type {(at: number, actions: unknown, ...content: unknown[]) => HTMLElement} */
const ruleBox = (at, actions, ...content) => h(
  'div', { class: 'rule', role: 'group', 'aria-label': `Rule ${at + 1}` },
  h('div', { class: 'heading' }, h('h3', null, `Rule ${at + 1}`), actions), content,
);

/**
 * @typedef {object} RuleKind
 * @property {(rule: Json) => unknown} outcome Draws what a rule does.
 * @property {Json} [template] That part of a new rule.
 * @property {(rule: Json) => unknown} [managed] Draws a rule that is read-only, and nothing for the others.
 * @property {Suggestions} [suggestions]
 * @property {unknown[]} [added] Read-only rules that follow those of the draft.
 */

/** @type {(value: Json, segments: string[], redraw: () => void, kind: RuleKind) => HTMLElement} */
export const rulesCard = (value, segments, redraw, { outcome, template, managed, suggestions, added = [] }) => {
  /** @type {Json[]} */
  const rules = value.rules ?? [];
  /** @type {(at: number, step: number) => void} */
  const move = (at, step) => {
    // Swapping a new rule with a placed one chooses its position. Other moves leave that to the node.
    const swapped = [rules[at], rules[at + step]];
    if (swapped.some((rule) => !rule.position)) for (const rule of swapped) delete rule.position;
    rules.splice(at + step, 0, ...rules.splice(at, 1));
    redraw();
  };
  const add = () => {
    value.rules = [...rules, { when: [{ op: 'in', values: '' }], ...template }];
    redraw();
  };
  /** @type {(rule: Json, at: number) => HTMLElement} */
  const editable = (rule, at) => ruleBox(
    at, [
      at > 0 && iconButton('↑', 'Move up', () => move(at, -1)),
      at < rules.length - 1 && iconButton('↓', 'Move down', () => move(at, 1)),
      removeButton('Remove rule', rules, at, redraw),
    ],
    conditionFields(rule, segments, redraw, suggestions),
    outcome(rule),
    rule.position === 'auto' && at > 0 && hint('Unless you move it, a new rule is saved before any rollout, experiment or rule without conditions.'),
  );
  const boxes = [...rules.map((rule) => managed?.(rule)), ...added].map(
    (view, at) => (view ? ruleBox(at, badge('read-only', 'warn'), view) : editable(rules[at], at)),
  );
  return card('Rules', hint('The first rule whose conditions all match applies.'), boxes, button('Add rule', add));
};
