// @ts-check
// Text inputs with suggestions, for lists that are too long for a select.

import { fill, h } from '../dom.js';
import { input } from './controls.js';
/** @import { Json } from '../store.js' */

/** A browser is slow with thousands of options, so it gets only the best. */
const OPTIONS_MAX = 50;

let datalists = 0;

/**
 * The items whose name has every word of the text: exact matches first, then those that start with it.
 * @type {<T>(items: T[], text: string, nameOf: (item: T) => string) => T[]}
 */
export const bestMatches = (items, text, nameOf) => {
  const wanted = text.trim().toLowerCase();
  const words = wanted.split(/\s+/);
  const ranks = Map.groupBy(items, (item) => {
    const name = nameOf(item).toLowerCase();
    if (name === wanted) return 'exact';
    if (name.startsWith(wanted)) return 'start';
    return words.every((word) => name.includes(word)) ? 'within' : 'none';
  });
  return /** @type {const} */ (['exact', 'start', 'within']).flatMap(
    (rank) => ranks.get(rank) ?? [],
  );
};

/**
 * Adds suggestions to a labelled input. Other text stays allowed.
 * @type {(label: HTMLElement, options: () => string[]) => HTMLElement}
 */
export const suggesting = (label, options) => {
  const control = /** @type {HTMLInputElement} */ (label.querySelector('input'));
  datalists += 1;
  const list = h('datalist', { id: `suggestions-${datalists}` });
  const update = () => {
    const best = bestMatches(options(), control.value, String).slice(0, OPTIONS_MAX);
    fill(
      list,
      best.map((value) => h('option', { value })),
    );
  };
  control.setAttribute('list', list.id);
  for (const type of ['focus', 'input']) control.addEventListener(type, update);
  label.append(list);
  return label;
};

/**
 * A searchable choice of one key. Other text blocks the form. With `required: false`, it may be empty.
 * `whyNot` gives the reason for a key that exists but is not offered.
 * @type {(label: string, value: string, keys: string[], set: (key: string) => unknown, more?: Json & {whyNot?: (key: string) => string | false | undefined}) => HTMLElement}
 */
export const picker = (label, value, keys, set, { whyNot, ...more } = {}) =>
  suggesting(
    input(
      label,
      value,
      (text) => {
        const key = text.trim();
        if (key !== value && !keys.includes(key) && (key !== '' || more.required !== false)) {
          const why = key && (whyNot?.(key) || `"${key}" does not exist.`);
          throw new Error(`${why} Choose one of the suggestions.`.trim());
        }
        set(key);
      },
      { required: true, placeholder: 'Type to search', ...more },
    ),
    () => keys,
  );
