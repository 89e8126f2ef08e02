// @ts-check
// The review before saving, from the node's dry run.

import * as api from '../api.js';
import { change, warningList } from '../change.js';
import { counted, fill, h } from '../dom.js';
import { short } from '../json.js';
import { form } from './controls.js';
import { row, table } from './layout.js';
import { subjectFields, testSubject, variantView } from './subject.js';
/** @import { Change, FlagEffect, ObjectDiff } from '../openapi.js' */
/** @import { Edit } from '../routes.js' */
/** @import { Json, Page } from '../store.js' */

/** @typedef {{title: string, label: string, about?: unknown, body?: unknown, danger?: boolean, urgent?: boolean, immediate?: boolean}} Action */

const DESTRUCTIVE = /^(Archive|Delete|Revoke|Undo)\b/;

/** @param {Edit} edit */
const dryRun = (edit) => api.evaluate('v1/changes:preview', edit);

/**
 * Asks the node whether a write needs an approval. If it cannot tell, the write itself reports that.
 * @type {(page: Page, request: api.Request) => Promise<boolean>}
 */
const needsApproval = async (page, request) => [...page.environments.values()].some(({ value }) => value.require_approval)
  && api.dryRun(request).then(({ warnings }) => warnings.some(({ code }) => code === 'approval-required'), () => false);

/** @param {string[]} lines Each starts with `+`, `-` or a space. */
export const diffLines = (lines) => h('div', { class: 'diff' }, lines.map((line) => h({ '+': 'ins', '-': 'del' }[line[0]] ?? 'span', null, line)));

/** @param {ObjectDiff} diff */
export const diffView = ({ object, lines }) => [
  h('h3', null, `${object.kind} ${object.key}`, object.environment && ` in ${object.environment}`), diffLines(lines),
];

/** The lines of a flag's definition need no context, and would bury the change. @param {ObjectDiff} diff */
const compact = (diff) => (diff.object.kind === 'flag' ? { ...diff, lines: diff.lines.filter((line) => line[0] !== ' ') } : diff);

/** @param {FlagEffect} effect */
const effectView = ({ lines: [first, ...details] }) => h('li', null, first, details.map((text) => h('div', null, text)));

/** @type {(variant: string | null | undefined, flag?: Json) => unknown} */
const resultView = (variant, flag) => (variant ? variantView(variant, flag?.variants[variant]) : 'default in code');

/** @param {Page} page @param {Edit} edit */
function beforeAndAfter(page, edit) {
  const results = h('div', { role: 'status' });
  /** @type {unknown[][]} */
  const rows = [];
  return form(async () => {
    const subject = testSubject();
    const attributes = Object.entries(subject.attributes).map(([name, value]) => ` ${name}=${short(value)}`);
    const { effects, changes } = await dryRun({ ...edit, subjects: [subject] });
    await page.refresh();
    const flags = await page.store.list('flag');
    for (const { flag, environment, subjects: [one] } of effects) {
      // The node names only the variants.
      const before = flags.get(flag)?.value;
      const after = /** @type {Json[]} */ (changes).find(({ kind, key }) => kind === 'flag' && key === flag)?.value ?? before;
      rows.push([one.subject_key + attributes.join(''), `${flag} in ${environment}`, resultView(one.before, before), resultView(one.after, after)]);
    }
    fill(results, table(['Subject', 'Flag', 'Before', 'After'], rows));
  }, h('h3', null, 'Result for one subject, before and after'), row(subjectFields(), h('button', null, 'Test')), results);
}

/**
 * Previews an edit and saves it once the user agrees. Returns the response, or null. Throws if the node refuses the preview.
 * @type {(page: Page, title: string, edit: Edit, action?: Partial<Action>) => Promise<api.Outcome | null>}
 */
export const review = async (page, title, edit, { about, ...action } = {}) => {
  const { changes, diffs, warnings, effects, effects_total: total, protected: guarded } = await dryRun(edit);
  if (changes.length === 0) throw new api.Problem('unchanged', 'Nothing would change.');
  const scopes = /** @type {Change[]} */ (changes).flatMap((one) => (one.kind === 'flag' ? [...page.environments.keys()] : one.environment ?? []));
  const request = { method: 'POST', where: api.path('changes'), text: JSON.stringify(changes) };
  // The node counts a flag once in each environment, and lists only the first ones.
  const flags = `${total > effects.length ? 'at least ' : ''}${counted(new Set(effects.map((/** @type {FlagEffect} */ one) => one.flag)).size, 'flag')}`;
  const written = await change({
    title,
    about: [
      about,
      // The buttons stay in view, so what must be read comes first.
      warningList(warnings),
      total > 0 && [h('h3', null, `Effect on ${flags}`), h('ul', null, effects.map(effectView))],
      diffs.map(compact).map(diffView),
      total > 0 && beforeAndAfter(page, edit),
    ],
    label: 'Save',
    ...action,
    guarded,
    request,
    objects: diffs.map((/** @type {ObjectDiff} */ { object }) => object),
    needsApproval: await needsApproval(page, request),
    environments: total > 0 ? [...new Set(scopes)] : [],
  });
  await page.refresh();
  return written;
};

/** Opens the page that follows a write, or its pending change if it has to wait. @type {(page: Page, written: api.Outcome | null, next: string) => void} */
export const proceed = (page, written, next) => {
  if (written) location.hash = written.pending ? page.link('releases', written.pending) : next;
};

/** A button that reviews an edit. The review's button has the same name. @type {(page: Page, title: string, edit: () => Edit | Promise<Edit>, next?: string) => HTMLElement} */
export const reviewButton = (page, title, edit, next) => form(async () => {
  const written = await review(page, title, await edit(), { label: title, danger: DESTRUCTIVE.test(title) });
  if (next) proceed(page, written, next);
}, h('button', { class: DESTRUCTIVE.test(title) && 'destructive' }, title));

/** Confirms and posts an action in an environment. @type {(page: Page, env: string, where: string, plan: Action) => Promise<api.Outcome | null>} */
export const act = async (page, env, where, { body, ...plan }) => {
  const guarded = page.environments.get(env)?.value.protected ? [env] : [];
  const request = { method: 'POST', where, text: JSON.stringify(body) };
  const isGated = !plan.urgent && await needsApproval(page, request);
  // A second click during that request must not open a second dialog.
  if (document.querySelector('dialog[open]')) return null;
  const written = await change({ ...plan, guarded, environments: [env], request, needsApproval: isGated });
  await page.refresh();
  return written;
};
