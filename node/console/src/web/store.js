// @ts-check
// The lists that pages have read, kept current from the audit log.
//
// An object only moves to a newer version, so lists and changes may be from different moments.

import * as api from './api.js';
import { collections as exported } from './kinds.js';
/** @import { ValueOf } from './routes.js' */

/** @template [V=any] @typedef {{key: string, version: number, value: V, updated_at: string, updated_by: string}} Item */

/**
 * @typedef {Record<string, any>} Json A JSON object whose shape the node validates.
 * @typedef {{kind: string, environment?: string, key: string}} Name
 * @typedef {object} Page
 * @property {Store} store
 * @property {string} env
 * @property {Map<string, Item<ValueOf<'environment'>>>} environments
 * @property {AbortSignal} signal Aborted when the user leaves the page.
 * @property {(...parts: string[]) => string} link
 * @property {() => Promise<void>} refresh
 * @property {(listener: () => void) => void} onChange
 */

/** @type {Record<string, string>} */
const collections = { ...exported, pending: 'pending-changes' };

/** With more changes, the lists are read again. */
const CHANGES_MAX = 200;

/** @type {(kind: string, environment?: string) => string} */
const listPath = (kind, environment) =>
  api.path(...(environment ? ['environments', environment] : []), collections[kind] ?? `${kind}s`);

export class Store extends EventTarget {
  /** The version up to which every list is current. */
  version = Infinity;

  /** @type {Map<string, Promise<Map<string, Item>>>} */
  #lists = new Map();

  #following = Promise.resolve();

  /**
   * A map that stays current.
   * @template {string} K @param {K} kind @param {string} [environment] @returns {Promise<Map<string, Item<ValueOf<K>>>>}
   */
  list(kind, environment) {
    const where = listPath(kind, environment);
    const list = this.#lists.get(where) ?? this.#load(where, new Map());
    this.#lists.set(where, list);
    list.catch(() => this.#lists.delete(where));
    return list;
  }

  /** @param {string} where @param {Map<string, Item>} map */
  async #load(where, map) {
    const { items, version } = await api.list(where);
    map.clear();
    for (const item of items) map.set(item.key, item);
    this.version = Math.min(this.version, version ?? 0);
    return map;
  }

  /** Fetches the changes, one call at a time. */
  follow() {
    this.#following = this.#following.catch(() => {}).then(() => this.#catchUp());
    return this.#following;
  }

  async #catchUp() {
    const since = this.version;
    if (since === Infinity) return;
    const { items, next, version } = await api.read(api.path('audit'), {
      since_version: since,
      limit: CHANGES_MAX,
    });
    for (const [where, list] of next ? this.#lists : []) {
      await this.#load(where, await list).catch((why) => {
        if (why.slug !== 'not-found') throw why;
        this.#lists.delete(where);
      });
    }
    for (const line of next ? [] : items.toReversed()) {
      const map = await this.#lists.get(listPath(line.kind, line.environment));
      if (!map || (map.get(line.key)?.version ?? 0) >= line.version) continue;
      if (line.after === null) map.delete(line.key);
      else
        map.set(line.key, {
          key: line.key,
          version: line.version,
          updated_at: line.updated_at,
          updated_by: line.updated_by,
          value: line.after,
        });
    }
    if (this.version === since) this.version = Math.max(since, version);
    if (next || items.length > 0) this.dispatchEvent(new Event('change'));
  }
}

/** @type {<V>(map: Map<string, Item<V>>) => Item<V>[]} */
export const sorted = (map) => [...map.values()].sort((a, b) => (a.key < b.key ? -1 : 1));

/** Responses keep numbers such as 1.0 as raw text. This converts them for arithmetic. @type {<T>(value: T) => T} */
export const withPlainNumbers = (value) => JSON.parse(JSON.stringify(value));
