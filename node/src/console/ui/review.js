// @ts-check
// The review before saving, from the node's dry run.

import * as api from '../api.js';
import { change, warningList } from '../change.js';
import { counted, fill, h } from '../dom.js';
import { form } from './controls.js';
import { row, table } from './layout.js';
import { subjectFields, testSubject } from './subject.js';
/** @import { Json, Name, Page } from '../store.js' */

/** @param {Json} edit */
const dryRun = (edit) => api.evaluate('v1/changes:preview', edit);

/** @param {string[]} lines Each starts with `+`, `-` or a space. */
export const diffLines = (lines) => h('div', { class: 'diff' }, lines.map((line) => h({ '+': 'ins', '-': 'del' }[line[0]] ?? 'span', null, line)));

/** @param {{object: Name, lines: string[]}} diff */
export const diffView = ({ object, lines }) => [
  h('h3', null, `${object.kind} ${object.key}`, object.environment && ` in ${object.environment}`), diffLines(lines),
];

/** @param {Json} effect */
const effectView = ({ lines: [first, ...details] }) => h('li', null, first, [...details].map((text) => h('div', null, text)));

/** @param {Json} edit */
function beforeAndAfter(edit) {
  const results = h('div', { role: 'status' });
  /** @type {unknown[][]} */
  const rows = [];
  return form(async () => {
    const { effects } = await dryRun({ ...edit, subjects: [testSubject()] });
    for (const { flag, environment, subjects: [one] } of effects) {
      rows.push([one.subject_key, `${flag} in ${environment}`, one.before ?? 'default in code', one.after ?? 'default in code']);
    }
    fill(results, table(['Subject', 'Flag', 'Before', 'After'], rows));
  }, row(subjectFields(), h('button', null, 'Test')), results);
}

/**
 * Previews an edit and saves it once the user agrees. Returns the response, or null. Throws if the node refuses the preview.
 * @type {(page: Page, title: string, edit: Json, action?: {label?: string, danger?: boolean}) => Promise<Json | null>}
 */
export const review = async (page, title, edit, action) => {
  const { changes, diffs, warnings, effects, effects_total: total, protected: guarded } = await dryRun(edit);
  if (changes.length === 0) throw new api.Problem('unchanged', 'Nothing would change.');
  const scopes = changes.flatMap((/** @type {Name} */ one) => (one.kind === 'flag' ? [...page.environments.keys()] : one.environment ?? []));
  const written = await change({
    title,
    about: [
      diffs.map(diffView),
      warningList(warnings),
      total > 0 && [h('h3', null, `Effect on ${counted(total, 'flag')}`), h('ul', null, effects.map(effectView)), beforeAndAfter(edit)],
    ],
    label: 'Save',
    ...action,
    guarded,
    request: { method: 'POST', where: api.path('changes'), text: JSON.stringify(changes) },
    environments: total > 0 ? [...new Set(scopes)] : [],
  });
  await page.refresh();
  return written;
};

/** Opens the page that follows a write, or its pending change if it has to wait. @type {(page: Page, written: Json | null, next: string) => void} */
export const proceed = (page, written, next) => {
  if (written) location.hash = written.pending ? page.link('releases', written.pending) : next;
};

/** A button that reviews an edit. @type {(page: Page, title: string, edit: () => Json, next?: string) => HTMLElement} */
export const reviewButton = (page, title, edit, next) => form(async () => {
  const written = await review(page, title, edit());
  if (next) proceed(page, written, next);
}, h('button', null, title));

/** Confirms and posts an action in an environment. @type {(page: Page, env: string, where: string, plan: Json) => Promise<Json | null>} */
export const act = async (page, env, where, { body, ...plan }) => {
  const guarded = page.environments.get(env)?.value.protected ? [env] : [];
  const written = await change({ ...plan, guarded, environments: [env], request: { method: 'POST', where, text: JSON.stringify(body) } });
  await page.refresh();
  return written;
};
