// @ts-check
// The rule list of a policy or segment. Edited values are sent as text, which the node reads.

import { h } from '../dom.js';
import { button, explained, field, iconButton, input, option, select } from '../ui/controls.js';
import { badge, card, folded, hint, refill, row } from '../ui/layout.js';
import { menu } from '../ui/menu.js';
import { picker, suggesting } from '../ui/picker.js';
import { ruleSentence } from '../ui/sentences.js';
import { isTemporal, localOffset, withZone } from './times.js';
/** @import { Json } from '../store.js' */
/** @import { MenuItem } from '../ui/menu.js' */
/** @import { Wording } from '../ui/sentences.js' */
/** @import { Suggestions } from './suggestions.js' */

const SUGGESTED_VALUES_MAX = 8;

/** The rules of drafts whose fields are shown. Saving makes a new draft, so its rules are sentences again. @type {WeakSet<Json>} */
const openRules = new WeakSet();

/** Each operator's verb, and its negation. @type {Record<string, [string, string]>} */
export const OPERATORS = {
  in: ['is', 'is not'],
  in_segment: ['is in the segment', 'is not in the segment'],
  contains: ['contains', 'does not contain'],
  starts_with: ['starts with', 'does not start with'],
  ends_with: ['ends with', 'does not end with'],
  matches: ['matches', 'does not match'],
  exists: ['exists', 'does not exist'],
  lt: ['is <', 'is not <'],
  lte: ['is ≤', 'is not ≤'],
  gt: ['is >', 'is not >'],
  gte: ['is ≥', 'is not ≥'],
  before: ['is before', 'is not before'],
  after: ['is after', 'is not after'],
  in_cidr: ['is in the network', 'is not in the network'],
  semver_eq: ['is version', 'is not version'],
  semver_lt: ['is a version <', 'is not a version <'],
  semver_lte: ['is a version ≤', 'is not a version ≤'],
  semver_gt: ['is a version >', 'is not a version >'],
  semver_gte: ['is a version ≥', 'is not a version ≥'],
};
const NAMES = Object.entries(OPERATORS).flatMap(([op, [verb, negated]]) => [
  [op, verb],
  [`not ${op}`, negated],
]);
const TEXT = ['in', 'contains', 'starts_with', 'ends_with', 'matches'];
const COMPARING = Object.keys(OPERATORS).filter((op) => !['exists', 'in_segment'].includes(op));

/** Each option with its label, operators and explanation. @type {[string, string, string[], string][]} */
export const OPTIONS = [
  ['ignore_case', 'Ignore case', TEXT, 'Treats DE and de as the same.'],
  ['inclusive', 'Include the exact time', ['before', 'after'], 'Also matches at that very moment.'],
  [
    'lenient',
    'Accept loose formats',
    COMPARING,
    'Also reads numbers sent as text, and versions such as 24.04.',
  ],
  ['if_missing', 'Match if missing', COMPARING, 'Also matches subjects without this attribute.'],
  ['whole_items', 'Whole list items', ['contains'], 'In a list, an item must equal the value.'],
];

/** The words that give these values. An unquoted number stands for the number and its digits. @param {Json} clause */
export function valueWords({ attribute, op, values: list = [] }) {
  // A saved time names its zone, or an edit beside it would make it local.
  const values = [...list].map((one) =>
    isTemporal({ op }) && typeof one === 'string' ? withZone(one, attribute, () => 'Z') : one,
  );
  const typed = new Set(
    values.filter((one) => typeof one !== 'string').map((one) => JSON.stringify(one)),
  );
  const needsQuotes = (/** @type {string} */ text) =>
    /^$|^["\s]|\s$|[\r\n]/.test(text) ||
    (op !== 'matches' && text.includes(',')) ||
    (TEXT.includes(op) && op !== 'matches' && /^[*([{]|\*$/.test(text)) ||
    (/^segments?$/i.test(attribute) && TEXT.includes(op)) ||
    (op === 'in' && /^(-?[\d.]+|true|false)$/.test(text));
  return values
    .filter((one) => !typed.has(one))
    .map((one) => (typeof one === 'string' && !needsQuotes(one) ? one : JSON.stringify(one)));
}

/** @param {Json} clause */
const separatorOf = ({ op }) => (op === 'matches' ? '\n' : ', ');

/** @type {(clause: Json) => string} */
const valuesText = (clause) =>
  Array.isArray(clause.values ?? []) ? valueWords(clause).join(separatorOf(clause)) : clause.values;

/** @param {string} op @param {string} text */
export function typedWords(op, text) {
  const pattern = op === 'matches' ? /[^\n]+/g : /\s*"(?:[^"\\]|\\.)*"|[^,\n]+/g;
  return (text.match(pattern) ?? []).map((word) => word.trim()).filter(Boolean);
}

/** @param {Json} clause @param {string} text */
function setLocalTimes(clause, text) {
  clause.values = typedWords(clause.op, text)
    .map((word) => withZone(word, clause.attribute, localOffset))
    .join(', ');
}

/**
 * Buttons that add a known value to a clause's field, or complete the word that is being typed.
 * @type {(clause: Json, known: string[], control: HTMLTextAreaElement) => unknown}
 */
const valueButtons = (clause, known, control) => {
  const text = control.value;
  const typed = typedWords(clause.op, text);
  const last = text.endsWith(typed.at(-1) ?? ',') ? typed.at(-1) : undefined;
  const unused = known.filter((word) => !typed.includes(word));
  const isOpen = last && !known.includes(last);
  const completions = isOpen
    ? unused.filter((word) => word.toLowerCase().startsWith(last.toLowerCase()))
    : [];
  const kept = completions.length > 0 ? typed.slice(0, -1) : typed;
  const words = (completions.length > 0 ? completions : unused).slice(0, SUGGESTED_VALUES_MAX);
  return (
    words.length > 0 && [
      'In use: ',
      words.map((word) =>
        button(
          word,
          () => {
            control.value = [...kept, word].join(separatorOf(clause));
            control.focus();
            control.dispatchEvent(new Event('input', { bubbles: true }));
          },
          { 'aria-label': `Add ${word}` },
        ),
      ),
    ]
  );
};

/** @param {Json} clause @param {string} op */
function setOperator(clause, op) {
  clause.values =
    op === 'exists' || [op, clause.op].includes('in_segment')
      ? []
      : valuesText(clause).replaceAll(/"([\d.]+)"/g, '$1');
  clause.op = op;
  if (isTemporal(clause)) setLocalTimes(clause, valuesText(clause));
  if (op === 'in_segment') delete clause.attribute;
  if (/^(semver|before|after|lt|gt)/.test(op)) clause.lenient = true;
  for (const [name, , operators] of OPTIONS) if (!operators.includes(op)) delete clause[name];
}

/**
 * @param {Json} clause @param {string[]} segments @param {() => void} redraw @param {HTMLElement} remove
 * @param {string} conjunction @param {Suggestions} [known]
 */
const clauseFields = (clause, segments, redraw, remove, conjunction, known) => {
  const { op } = clause;
  const options = OPTIONS.filter(([, , operators]) => operators.includes(op));
  const placeholder = {
    before: '2030-01-31 09:00',
    after: '2030-01-31 09:00',
    in_cidr: '10.0.0.0/8',
    matches: 'One per line',
  }[String(op)];
  const isChoice = op === 'in_segment' && Array.isArray(clause.values) && clause.values.length <= 1;
  const values = isChoice
    ? picker(
        'Segment',
        clause.values[0] ?? '',
        segments,
        (key) => {
          clause.values = [key];
        },
        { owner: clause },
      )
    : input(
        'Values',
        valuesText(clause),
        (text) => {
          clause.values = text;
        },
        { rows: 1, placeholder: placeholder ?? 'Values, separated by commas' },
      );
  const attribute = field('Attribute', clause, 'attribute', {
    required: true,
    placeholder: 'Attribute, such as email or $now',
  });
  attribute.addEventListener('input', () => {
    if (clause.attribute !== '$now' || clause.op !== 'in') return;
    setOperator(clause, 'after');
    redraw();
  });
  const control = values.querySelector('textarea');
  const suggested = h('div', { class: 'suggested' });
  const suggest = () =>
    control &&
    op !== 'exists' &&
    refill(
      suggested,
      valueButtons(clause, op === 'in_segment' ? segments : (known?.values(clause) ?? []), control),
    );
  const oninput = () => {
    if (control && isTemporal(clause) && typeof clause.values === 'string')
      setLocalTimes(clause, control.value);
    suggest();
  };
  return h(
    'div',
    { class: 'clause', oninput },
    row(
      h('b', null, conjunction),
      op === 'in_segment' ? 'the subject' : suggesting(attribute, () => known?.attributes() ?? []),
      select('Operator', clause.negate ? `not ${op}` : op, NAMES, (chosen) => {
        const next = chosen.replace('not ', '');
        clause.negate = next !== chosen || undefined;
        // The node stores a negated comparison as its opposite, if its values are typed anew.
        if (next === op && /^(semver_)?(lt|gt)|^(before|after)/.test(op))
          clause.values = valuesText(clause);
        if (next === op) return;
        setOperator(clause, next);
        if (next === 'in_segment') clause.values = segments.length === 1 ? [segments[0]] : [];
        redraw();
      }),
      op !== 'exists' && values,
      remove,
    ),
    suggest(),
    options.length > 0 &&
      h(
        'details',
        { open: options.some(([name]) => name !== 'lenient' && clause[name]) },
        h('summary', null, 'Options'),
        row(options.map(([name, label, , text]) => explained(option(label, clause, name), text))),
      ),
  );
};

/** @type {(label: string, list: unknown[], at: number, redraw: () => void) => HTMLElement} */
export const removeButton = (label, list, at, redraw) =>
  iconButton('x', label, () => {
    list.splice(at, 1);
    redraw();
  });

/** @type {(label: string, object: Json, name: string, item: Json, redraw: () => void) => HTMLElement} */
export const addButton = (label, object, name, item, redraw) =>
  button(label, () => {
    (object[name] ??= []).push(item);
    redraw();
  });

/** The conditions in `owner.when`. @type {(owner: Json, segments: string[], redraw: () => void, suggestions?: Suggestions) => unknown} */
export const conditionFields = (owner, segments, redraw, suggestions) => [
  owner.when?.length > 0
    ? [...owner.when].map((clause, at) =>
        clauseFields(
          clause,
          segments,
          redraw,
          removeButton('Remove condition', owner.when, at, redraw),
          at > 0 ? 'and' : 'If',
          suggestions,
        ),
      )
    : hint('No conditions.'),
  addButton('Add condition', owner, 'when', { op: 'in', values: '' }, redraw),
];

/** @type {(at: number, actions: unknown, ...content: unknown[]) => HTMLElement} */
const ruleBox = (at, actions, ...content) =>
  h(
    'div',
    { class: 'rule', role: 'group', 'aria-label': `Rule ${at + 1}` },
    h('div', { class: 'heading' }, h('h3', null, `Rule ${at + 1}`), actions),
    content,
  );

/**
 * @typedef {object} RuleKind
 * @property {(rule: Json) => unknown} outcome Draws what a rule does.
 * @property {Wording} wording
 * @property {(rule: Json) => MenuItem[]} [actions]
 * @property {Json} [template] What a new rule does.
 * @property {(rule: Json) => unknown} [managed] Draws a rule that is read-only, and nothing for the others.
 * @property {(rule: Json) => unknown} [remark] Draws a line below the sentence of a rule.
 * @property {Suggestions} [suggestions]
 * @property {unknown[]} [added] Read-only rules that follow those of the draft.
 */

/** @type {(value: Json, segments: string[], redraw: () => void, kind: RuleKind) => HTMLElement} */
export const rulesCard = (
  value,
  segments,
  redraw,
  { outcome, wording, actions, template, managed, remark, suggestions, added = [] },
) => {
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
    const rule = { when: [{ op: 'in', values: '' }], ...template };
    openRules.add(rule);
    value.rules = [...rules, rule];
    redraw();
  };
  /** @type {(rule: Json, at: number) => HTMLElement} */
  const editable = (rule, at) => {
    const sentence = h('div', { class: 'sentence' }, ruleSentence(rule, wording));
    const remove = () => {
      rules.splice(at, 1);
      redraw();
    };
    const fields = folded(
      [h('span', { class: 'for-editors' }, 'Edit'), h('span', { class: 'for-readers' }, 'Show')],
      openRules.has(rule),
      conditionFields(rule, segments, redraw, suggestions),
      outcome(rule),
      rule.position === 'auto' &&
        at > 0 &&
        hint(
          'Unless you move it, a new rule that serves the off variant is saved first, and any other after the rules with conditions.',
        ),
    );
    fields.addEventListener('toggle', () =>
      fields.open ? openRules.add(rule) : openRules.delete(rule),
    );
    const box = ruleBox(
      at,
      [
        sentence,
        at > 0 && iconButton('arrow-up', 'Move up', () => move(at, -1)),
        at < rules.length - 1 && iconButton('arrow-down', 'Move down', () => move(at, 1)),
        menu('Rule actions', () => [
          ...(actions?.(rule) ?? []),
          { icon: 'trash', label: 'Remove rule', run: remove, danger: true },
        ]),
      ],
      [remark?.(rule), fields],
    );
    for (const type of ['input', 'change'])
      box.addEventListener(type, () => refill(sentence, ruleSentence(rule, wording)));
    return box;
  };
  const boxes = [...rules.map((rule) => managed?.(rule)), ...added].map((view, at) =>
    view ? ruleBox(at, badge('read-only', 'warn'), view) : editable(rules[at], at),
  );
  return card(
    'Rules',
    hint('The first rule whose conditions all match applies.'),
    boxes,
    button('Add rule', add),
  );
};
