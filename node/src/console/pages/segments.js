// @ts-check
// Segments, their members and where they are used.

import { rulesCard } from '../builder/rules.js';
import { ruleSuggestions } from '../builder/suggestions.js';
import { h, moment } from '../dom.js';
import { KEY, field, form, input, select, submit } from '../ui/controls.js';
import { deleteButton, editor } from '../ui/draft.js';
import { card, createLink, heading, hint, linkTo, live, objectTable, pagedTable, refill, row, tabs } from '../ui/layout.js';
import { proceed, review } from '../ui/review.js';
import { changeList } from './history.js';
/** @import { Json, Page } from '../store.js' */

/** @param {Json} value @returns {string[]} */
const segmentsOf = (value) => [...value.rules ?? []].flatMap((rule) => [
  rule.serve?.rollout?.experiment?.holdout, ...[...rule.when ?? []].flatMap((clause) => (clause.op === 'in_segment' ? clause.values : [])),
]);

/** @param {Page} page */
async function load(page) {
  const [flags, segments] = await Promise.all([page.store.list('policy', page.env), page.store.list('segment', page.env)]);
  const usedBy = (/** @type {string} */ key) => Object.entries({ flags, segments }).flatMap(([collection, map]) => (
    [...map.values()].filter(({ value }) => segmentsOf(value).includes(key)).map((user) => [collection, user.key])
  ));
  return { segments, usedBy };
}

/** @param {Page} page */
export async function segmentsPage(page) {
  const { segments, usedBy } = await load(page);
  return [
    heading('Segments', createLink(page, 'segment')), hint('Groups of subjects that several flags can target.'),
    objectTable(page, segments, ['Segment', 'Included', 'Excluded', 'Rules', 'Uses', 'Updated'], ({ key, value, updated_at: at }) => [
      linkTo(page, 'segments', key), ...['included', 'excluded', 'rules'].map((name) => value[name]?.length ?? 0), usedBy(key).length, moment(at),
    ]),
  ];
}

/** @param {File} file */
async function decode(file) {
  const bytes = new Uint8Array(await file.arrayBuffer());
  try {
    return new TextDecoder({ 255: 'utf-16le', 254: 'utf-16be' }[bytes[0]] ?? 'utf-8', { fatal: true }).decode(bytes);
  } catch {
    throw new Error(`${file.name} is not UTF-8 or UTF-16 text. Save it as "CSV UTF-8".`);
  }
}

/** @param {Page} page @param {string} key */
function membersForm(page, key) {
  /** @type {Json} */
  const edit = { environment: page.env, segment: key === '+' ? '' : key, action: 'add' };
  const upload = h('input', { type: 'file' });
  const actions = [['add', 'Include'], ['exclude', 'Exclude'], ['remove', 'Remove']];
  const element = form(async () => {
    const [file] = upload.files;
    if (file && edit.text) throw new Error('Paste subject keys or choose a file, not both.');
    const text = file ? await decode(file) : edit.text;
    const empty = { draft: { object: { kind: 'segment', environment: page.env, key: edit.segment }, value: {} } };
    const written = await review(page, 'Review changes', key === '+' && text === undefined ? empty : { members: { ...edit, text } });
    if (!written) return;
    element.reset();
    Object.assign(edit, { text: undefined, column: undefined, action: 'add' });
    if (key === '+') proceed(page, written, page.link('segments', edit.segment));
  }, row(key === '+' ? field('Key', edit, 'segment', KEY) : select('Action', 'add', actions, (action) => { edit.action = action; })),
  field('Subject keys', edit, 'text', { rows: 4, placeholder: 'Paste one per line' }),
  row(h('label', null, 'Or a text or CSV file', upload), field('CSV column', edit, 'column', { placeholder: 'Optional' }), submit('Review and save')));
  return card('Members', element);
}

/** @param {Page} page @param {() => Json} current */
function memberList(page, current) {
  const state = { at: 0, text: '' };
  const draw = () => pagedTable(['Subject key', 'List'], ['excluded', 'included'].flatMap(
    (name) => [...current()[name] ?? []].filter((id) => id.includes(state.text)).map((id) => [id, name]),
  ), (cells) => cells, state);
  const list = live(page, draw);
  return [row(input('Search', '', (text) => {
    state.text = text;
    refill(list, draw());
  }, { type: 'search' })), list];
}

/** @param {Json} rule @param {string} key */
function shareField(rule, key) {
  const rollout = rule.rollout ?? { share: 100_000, of: 100_000, salt: `segment#${key.slice(0, 240)}#` };
  // Another total keeps the assignment, except with Unleash's bucketing.
  const of = rollout.algorithm?.startsWith('unleash') ? rollout.of : 100_000;
  return row(input('Percentage included', (rollout.share * 100) / rollout.of, (text) => {
    rule.rollout = { ...rollout, share: Math.round((Number(text) * of) / 100), of };
  }, { type: 'number', min: 0, max: 100, step: 'any', required: true }));
}

/** @param {Page} page @param {string} key @param {string} [tab] */
export async function segmentPage(page, key, tab) {
  if (key === '+') return [heading('Create segment'), hint('You can add rules afterwards.'), membersForm(page, key)];
  const { segments, usedBy } = await load(page);
  const object = { kind: 'segment', environment: page.env, key };
  const others = [...segments.keys()].filter((other) => other !== key);
  const suggestions = await ruleSuggestions(page);
  return [heading(key, await deleteButton(page, object)), await tabs(page, ['segments', key], {
    Members: () => [membersForm(page, key), memberList(page, () => segments.get(key)?.value ?? {})],
    Rules: () => editor(page, object, {}, (value, redraw) => rulesCard(value, others, redraw, { outcome: (rule) => shareField(rule, key), suggestions })),
    Usage: () => live(page, () => pagedTable(['Used by', 'Kind'], usedBy(key), ([kind, user]) => [linkTo(page, kind, user), kind.slice(0, -1)])),
    History: () => changeList(page, object),
  }, tab)];
}
