// @ts-check
// The conditions by which a metric selects events.

import { h } from '../dom.js';
import { button, field, select } from '../ui/controls.js';
import { hint, refill, row } from '../ui/layout.js';
/** @import { EventCondition, Metric } from '../openapi.js' */

/** @type {Record<EventCondition['op'], [string, string]>} Each operator, and its negation. */
const WORDS = {
  in: ['is one of', 'is none of'],
  contains: ['contains', 'does not contain'],
  starts_with: ['starts with', 'does not start with'],
  ends_with: ['ends with', 'does not end with'],
  lt: ['<', 'not <'],
  lte: ['≤', 'not ≤'],
  gt: ['>', 'not >'],
  gte: ['≥', 'not ≥'],
};
const NUMERIC = ['lt', 'lte', 'gt', 'gte'];

/** @param {EventCondition} condition */
const wordOf = ({ op, negate }) => WORDS[op][Number(Boolean(negate))];

/** @param {Metric} metric */
export function filterText({ where = [] }) {
  const conditions = where.map((one) => `${one.attribute} ${wordOf(one)} ${one.values.join(', ')}`);
  return conditions.length > 0 ? ` where ${conditions.join(' and ')}` : '';
}

/** The node refuses a word where it needs a number, and says so. @param {EventCondition['op']} op @param {string} text */
function parseValues(op, text) {
  const items = text
    .split(',')
    .map((item) => item.trim())
    .filter(Boolean);
  const isNumber = (/** @type {string} */ item) =>
    NUMERIC.includes(op)
      ? Number.isFinite(Number(item))
      : op === 'in' && String(Number(item)) === item && item !== 'NaN';
  return items.map((item) => (isNumber(item) ? Number(item) : item));
}

/** @param {EventCondition} condition @param {() => void} remove */
function conditionRow(condition, remove) {
  const typed = { values: condition.values.join(', ') };
  const readValues = () => {
    condition.values = parseValues(condition.op, typed.values ?? '');
  };
  const operators = /** @type {EventCondition['op'][]} */ (Object.keys(WORDS));
  const options = operators.flatMap((op) => (NUMERIC.includes(op) ? WORDS[op][0] : WORDS[op]));
  const choose = (/** @type {string} */ word) => {
    condition.op = operators.find((op) => WORDS[op].includes(word)) ?? 'in';
    condition.negate = WORDS[condition.op][1] === word || undefined;
    readValues();
  };
  const values = field('Values', typed, 'values', { placeholder: 'shoes, boots', required: true });
  values.addEventListener('input', readValues);
  return row(
    field('Attribute', condition, 'attribute', { placeholder: 'category', required: true }),
    select('Operator', wordOf(condition), [...new Set([...options, wordOf(condition)])], choose),
    values,
    button('Remove', remove),
  );
}

/** @param {Metric} metric */
export function filterFields(metric) {
  const element = h('div', { class: 'metric-filter' });
  /** @param {EventCondition[]} conditions */
  const set = (conditions) => {
    metric.where = conditions.length > 0 ? conditions : undefined;
    draw();
  };
  function draw() {
    const conditions = metric.where ?? [];
    return refill(element, [
      conditions.map((one) =>
        conditionRow(one, () => set(conditions.filter((other) => other !== one))),
      ),
      row(
        button('Add a filter', () => set([...conditions, { attribute: '', op: 'in', values: [] }])),
      ),
      hint(
        'Only events that match all filters count. An attribute is stored from the time that a filter names it.',
      ),
    ]);
  }
  return draw();
}
