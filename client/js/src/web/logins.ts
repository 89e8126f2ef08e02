// Outcomes count only for subject keys that have an exposure. So the last read of each flag is remembered, and reported again when
// the visitor has another key. The node records it only for experiments in which both contexts are one unit, such as a device.
// It ignores a read while the flag is disabled, and does not say so. Reads are therefore repeated, and the node deduplicates them.

import type { EvaluationContext } from '@openfeature/web-sdk';
import type { Read, Reports } from './reports.js';
import type { Store } from './store.js';

const AGE_MAX_MS = 30 * 86_400_000;

/** By flag. */
type LastReads = Record<string, Read>;

export class Logins {
  readonly #store: Store<LastReads>;
  readonly #reports: Reports;
  /** Reads of one context that wait for the store. Those of one rendering share a write. */
  #unsaved: Read[] = [];

  constructor(store: Store<LastReads>, reports: Reports) {
    this.#store = store;
    this.#reports = reports;
  }

  remember(read: Read): void {
    if (this.#unsaved[0]?.context !== read.context) this.carryOver(read.context);
    this.#unsaved.push(read);
  }

  forget(): void {
    void this.#store.use((reads) => {
      for (const flag in reads) delete reads[flag];
    });
  }

  /** Reports the reads of other keys for this context, and only then lets new reads replace them. */
  carryOver(context: EvaluationContext): void {
    const unsaved: Read[] = (this.#unsaved = []);
    void this.#store.use((reads) => {
      for (const read of Object.values(reads)) {
        if (Date.now() - read.at > AGE_MAX_MS) delete reads[read.flag];
        else if (read.context.targetingKey !== context.targetingKey)
          this.#reports.earlierRead(context, read);
      }
      for (const read of unsaved.splice(0)) reads[read.flag] = read;
    });
  }
}
