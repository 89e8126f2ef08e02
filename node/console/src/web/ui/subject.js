// @ts-check
// The test subject, which is remembered across pages.

import { evaluate, path } from '../api.js';
import { problem } from '../change.js';
import { fill, h, zonedTime } from '../dom.js';
import { parse, pretty, short } from '../json.js';
import { personalMap } from '../session.js';
import { field, form, submit, timeField } from './controls.js';
import { killSwitch, valueLabel } from './description.js';
import { card, notice, row } from './layout.js';
/** @import { Json, Page } from '../store.js' */

const NUMBER = /^-?(0|[1-9]\d*)(\.\d+)?([eE][+-]?\d+)?$/;

/** `country=DE orders=3 name="Anna B"`: true, false and numbers are taken as such, all else as text. @param {string} text */
function attributes(text) {
  const pairs = [...text.matchAll(/([^\s=]+)=("(?:[^"\\]|\\.)*"|\S*)/g)];
  const left = text.replace(/([^\s=]+)=("(?:[^"\\]|\\.)*"|\S*)/g, '').trim();
  if (left) throw new Error(`${left}: an attribute is written NAME=VALUE`);
  return Object.fromEntries(
    pairs.map(([, name, value]) => {
      const isJson =
        NUMBER.test(value) || value === 'true' || value === 'false' || /^".*"$/s.test(value);
      return [name, isJson ? parse(value) : value];
    }),
  );
}

/** @type {Map<string, {key?: string, attributes?: string}>} */
const kept = personalMap();

/** Why a subject gets its result, by the code that clients report. @type {Record<string, string>} */
export const REASONS = {
  TARGET_MATCH: 'Targeted individually',
  RULE_MATCH: 'Matches a rule',
  SPLIT: 'Percentage split',
  DEFAULT: 'No rule matches',
  STATIC: 'Same for everyone',
  PREREQUISITE_FAILED: 'Lacks a prerequisite',
  DISABLED: 'Turned off',
  FLAG_NOT_FOUND: 'Not served here',
};

/** @type {Record<string, string>} */
const DETAILS = {
  BUCKETING_KEY_MISSING: 'The subject lacks the attribute that the split needs.',
  ARCHIVED: 'The flag is archived.',
  GRAPH_UNSOUND: 'Its prerequisites or segments cannot be evaluated.',
};

/** The tooltip has the code, for a developer who compares it with a log. @param {{reason: string, detail?: string}} evaluation */
export const reasonView = ({ reason, detail }) => [
  h('span', { class: 'tag', title: reason }, REASONS[reason] ?? reason),
  detail && h('span', { class: 'about' }, DETAILS[detail] ?? detail),
];

/** The fields of the test subject, as they were typed. */
export function typed() {
  const subject = kept.get('subject') ?? {};
  kept.set('subject', subject);
  return subject;
}

export const subjectFields = () => [
  field('Subject key', typed(), 'key', { placeholder: 'user-42' }),
  field('Attributes', typed(), 'attributes', { placeholder: 'email=ada@example.com seats=3' }),
];

export const testSubject = () => ({
  subject_key: typed().key ?? '',
  attributes: attributes(typed().attributes ?? ''),
});

/** Warns of attributes such as `version=2.10`, which lose a digit as numbers. */
export const numberNotices = () =>
  [...(typed().attributes ?? '').matchAll(/([^\s=]+)=(\d+\.\d*0)(?!\S)/g)].map(([, name, text]) =>
    notice(`${name} was read as the number ${Number(text)}. For text, write ${name}="${text}".`),
  );

/** A variant and its value. A long value opens to its full text. @type {(variant: string, value: unknown) => unknown} */
export const variantView = (variant, value) => {
  const label = valueLabel(variant, value);
  if (label === JSON.stringify(value)) return h('b', null, label);
  const line = h('code', null, short(value));
  const isWhole = short(value) === JSON.stringify(value);
  return [
    h('b', null, variant),
    ' ',
    isWhole ? line : h('details', null, h('summary', null, line), h('pre', null, pretty(value))),
  ];
};

/** Nests the lines of an explanation by their depth. @param {Json[]} lines */
function tree(lines) {
  const lists = [h('ul', { class: 'trace' })];
  for (const { depth, holds, decisive, text } of lines) {
    const [mark, tone] = { true: ['✓', 'yes'], false: ['✗', 'no'] }[String(holds)] ?? [
      '·',
      'neither',
    ];
    const details = h('ul');
    lists.splice(depth + 1);
    lists
      .at(-1)
      .append(
        h(
          'li',
          { class: tone },
          h('span', { class: 'mark' }, mark),
          ' ',
          decisive ? h('b', null, text) : text,
          details,
        ),
      );
    lists.push(details);
  }
  return lists[0];
}

/** Explains the saved policy, at once if a subject was entered before. @param {Page} page @param {string} key */
export function tester(page, key) {
  const result = h('div', { role: 'status' });
  const query = { as_of: '' };
  const explain = async () => {
    const found = await evaluate(
      path('environments', page.env, 'explain', key),
      testSubject(),
      query,
    );
    const variant =
      found.variant === null
        ? h('b', null, 'the default in the code')
        : variantView(found.variant, found.value);
    fill(
      result,
      h(
        'p',
        null,
        query.as_of ? `On ${zonedTime(query.as_of)}, it served ` : 'Serves ',
        variant,
        ' ',
        reasonView(found),
      ),
      killSwitch(found),
      numberNotices(),
      tree(found.lines),
    );
  };
  if (typed().key || typed().attributes) explain().catch((why) => fill(result, problem(why)));
  return card(
    'Test targeting',
    form(
      explain,
      row(
        subjectFields(),
        timeField('At an earlier time (optional)', query, 'as_of'),
        submit('Evaluate'),
      ),
      result,
    ),
  );
}
