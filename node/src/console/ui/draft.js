// @ts-check
// Edits a copy of an object.
//
// Controls change only their own field, so whatever a form does not show is kept. A draft survives navigation, conflicts
// and errors, until it is saved or discarded.

import { fill, h } from '../dom.js';
import { parse, pretty } from '../json.js';
import { KEY, button, checkbox, field, form, input, submit } from './controls.js';
import { notice, refill, row } from './layout.js';
import { proceed, review, reviewButton } from './review.js';
/** @import { Json, Name, Page } from '../store.js' */

/**
 * @typedef {(value: Json, redraw: () => void, base: Json) => unknown} Fields
 * @typedef {{key: string, base?: Json, value: Json, original: string}} Draft
 */

/** @type {Map<string, Draft>} */
const drafts = new Map();

/** @param {Draft} draft */
const isDirty = (draft) => JSON.stringify(draft.value) !== draft.original;

/** @param {Name} name */
const idOf = ({ kind, environment, key }) => JSON.stringify([kind, environment, key]);

/** For whatever acts on the saved flag while the user has edited it. @param {string} environment @param {string} key */
export function unsavedNotice(environment, key) {
  const own = [{ kind: 'policy', environment, key }, { kind: 'flag', key }].map((name) => drafts.get(idOf(name)));
  return own.some((draft) => draft && isDirty(draft)) && notice(`You have unsaved changes to ${key}. They do not apply until you save them.`);
}

addEventListener('beforeunload', (event) => {
  if ([...drafts.values()].some(isDirty)) event.preventDefault();
});

/** @param {Draft} draft */
const jsonField = (draft) => input('JSON', pretty(parse(JSON.stringify(draft.value))), (text) => {
  if (!text.trim().startsWith('{')) throw new Error('Expected a JSON object');
  draft.value = parse(text);
}, { rows: 20, spellcheck: 'false' });

/**
 * With the key `+`, it creates an object. `keep` restores in a draft what overwriting must spare. The fields are drawn again
 * when the result of `dependsOn` changes.
 * @type {(page: Page, name: Name, initial: Json, fields: Fields, hooks?: {keep?: (value: Json) => void, dependsOn?: () => unknown}) => Promise<HTMLElement>}
 */
export const editor = async (page, name, initial, fields, { keep, dependsOn } = {}) => {
  const objects = await page.store.list(name.kind, name.environment);
  const [id, isNew] = [idOf(name), name.key === '+'];
  const stored = () => objects.get(name.key)?.value;
  const fresh = () => {
    const original = JSON.stringify(stored() ?? initial);
    return { key: isNew ? '' : name.key, base: stored(), value: parse(original), original };
  };
  const draft = drafts.get(id) ?? fresh();
  drafts.set(id, draft);
  const [body, status, conflict] = [h('div'), h('span', { class: 'about', role: 'status' }), h('div')];
  let asJson = false;
  let drawnFor = '';

  const update = () => fill(status, isDirty(draft) && 'Unsaved changes', draft.base !== stored() && ' · The saved version has changed');
  function redraw() {
    let content;
    drawnFor = JSON.stringify(dependsOn?.());
    try {
      content = asJson ? jsonField(draft) : fields(draft.value, redraw, draft.base ?? initial);
    } catch {
      content = [notice('The form cannot show this JSON.'), jsonField(draft)];
    }
    refill(body, [isNew && row(field('Key', draft, 'key', KEY)), content]);
    update();
  }
  function reset() {
    Object.assign(draft, fresh());
    fill(conflict);
    redraw();
  }
  function overwrite() {
    draft.base = stored();
    keep?.(draft.value);
    // The draft must share no part with the store.
    draft.value = parse(JSON.stringify(draft.value));
    if (!asJson) redraw();
    element.requestSubmit();
  }
  async function save() {
    const { key, base, value } = draft;
    fill(conflict);
    try {
      const written = await review(page, 'Review changes', { draft: { object: { ...name, key }, base, value } });
      if (written) reset();
      if (isNew) proceed(page, written, page.link(`${name.kind}s`, key));
    } catch (why) {
      if (why.slug === 'version-conflict' && !isNew) {
        await page.refresh();
        fill(conflict, notice('Your draft is kept. ', button('Review overwriting their change', overwrite)));
      }
      throw why;
    }
  }

  /** @type {HTMLFormElement} */
  const element = form(save, body, h(
    'div', { class: 'savebar' },
    checkbox('Edit as JSON', false, (on) => {
      asJson = on;
      if (on || element.reportValidity()) redraw();
    }),
    status, button('Discard', reset), submit('Review and save'),
  ), conflict);
  for (const type of ['input', 'change']) element.addEventListener(type, update);
  function follow() {
    if (!isDirty(draft) && draft.base !== stored() && !body.querySelector(':invalid')) reset();
    else if (!asJson && drawnFor !== JSON.stringify(dependsOn?.())) redraw();
    else update();
  }
  page.onChange(follow);
  redraw();
  follow();
  return element;
};

/** @param {Page} page @param {Name} object */
export async function deleteButton(page, object) {
  const objects = await page.store.list(object.kind, object.environment);
  const edit = () => ({ draft: { object, base: objects.get(object.key)?.value } });
  return objects.has(object.key) && reviewButton(page, `Delete ${object.kind}`, edit, page.link(`${object.kind}s`));
}
