// @ts-check
// Flags in the node's words.

import { path, read } from '../api.js';
import { h } from '../dom.js';
import { hint, refill } from './layout.js';
/** @import { Json, Page } from '../store.js' */

/** @type {(page: Page, env: string, flags: string[], options?: Json) => Promise<Json[]>} */
export const describe = async (page, env, flags, options) => (
  await read(path('environments', env, 'describe'), {}, page.signal, { flags, ...options })
).items;

/** The address of the pending change or experiment that a description names. @type {(env: string, named: Json) => string} */
export const addressOf = (env, { pending, rollout, experiment }) => (
  `#/${[env, experiment ? 'experiments' : 'releases', experiment ?? pending ?? rollout].map(encodeURIComponent).join('/')}`
);

/** What is happening to a flag. @type {(env: string, description: Json) => unknown} */
export const activityList = (env, { activity }) => activity.length > 0 && h(
  'ul', { class: 'activity' }, [...activity].map((one) => h('li', null, h('a', { href: addressOf(env, one) }, one.text))),
);

/**
 * Makes elements that fill themselves with a flag's description. Those that are made together share one request, and
 * a flag is requested once per version.
 * @type {(page: Page, env: string, draw: (description: Json) => unknown) => (key: string) => HTMLElement}
 */
export const describedCells = (page, env, draw) => {
  /** @type {Map<string, {version?: number, latest?: Json, request?: Promise<Json[]>}>} */
  const known = new Map();
  /** @type {{keys: string[], request: Promise<Json[]>} | undefined} */
  let batch;
  const enqueue = (/** @type {string} */ key) => {
    const keys = batch?.keys ?? [];
    keys.push(key);
    batch ??= { keys, request: Promise.resolve().then(() => {
      batch = undefined;
      return describe(page, env, keys);
    }) };
    return batch.request;
  };
  return (key) => {
    const entry = known.get(key) ?? {};
    known.set(key, entry);
    if (entry.version !== page.store.version) Object.assign(entry, { version: page.store.version, request: enqueue(key) });
    const element = h('div', null, entry.latest ? draw(entry.latest) : hint('…'));
    entry.request?.then((items) => {
      entry.latest = items.find((one) => one.key === key);
      refill(element, entry.latest && draw(entry.latest));
    }, (why) => {
      entry.version = undefined;
      refill(element, hint(why.message));
    });
    return element;
  };
};
