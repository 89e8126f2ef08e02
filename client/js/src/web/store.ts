// What the provider keeps in the application's storage.

import { warn } from './nodes.js';

/** `localStorage`, React Native's `AsyncStorage`, or anything with their methods. */
export interface WebStorage {
  getItem(key: string): string | null | undefined | Promise<string | null | undefined>;
  setItem(key: string, value: string): unknown;
}

/** Resolves after the last edit. All stores share this queue, so that two providers do not overwrite each other's edits. */
export let allSaved = Promise.resolve();

/** One JSON object. Without a storage that works, it is kept in memory. */
export class Store<T extends object> {
  #value = {} as T;

  constructor(
    private readonly key: string,
    private storage?: WebStorage,
  ) {}

  /** Loads the object, which another tab may have written, and saves what `edit` changes. Calls run in order, and never reject. */
  use(edit: (value: T) => void): Promise<void> {
    const report = (error: Error) => warn(`cannot use the storage: ${error.message}`);
    return (allSaved = allSaved
      .then(async () => {
        // Damaged text is replaced below.
        const before = await this.#load().catch(report);
        edit(this.#value);
        const after = JSON.stringify(this.#value);
        if (after !== before) await this.storage?.setItem(this.key, after);
      })
      .catch((error: Error) => {
        report(error);
        this.storage = undefined;
      }));
  }

  async #load(): Promise<string> {
    const text = (await this.storage?.getItem(this.key)) ?? '{}';
    if (this.storage) this.#value = { ...JSON.parse(text) } as T;
    return text;
  }
}
