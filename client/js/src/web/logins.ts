// Outcomes count only for subject keys that have an exposure. So the last read of each flag is remembered, and reported again when
// the visitor has another key. The node records it only for experiments in which both contexts are one unit, such as a device.

import type { EvaluationContext } from '@openfeature/web-sdk';
import type { Read, Reports } from './reports.js';
import type { Store } from './store.js';

const AGE_MAX_MS = 30 * 86_400_000;

/** By flag. `reportedFor` is the JSON of the last context that the read was reported for. */
type LastReads = Record<string, Read & { reportedFor?: string }>;

export class Logins {
  /** Reads of one context that wait for the store. Those of one rendering share a write. */
  #unsaved: Read[] = [];

  constructor(private readonly store: Store<LastReads>, private readonly reports: Reports) {}

  remember(read: Read): void {
    if (this.#unsaved[0]?.context !== read.context) this.carryOver(read.context);
    this.#unsaved.push(read);
  }

  /** Reports the reads of other keys for this context, and only then lets new reads replace them. */
  carryOver(context: EvaluationContext): void {
    const unsaved: Read[] = (this.#unsaved = []);
    const json = JSON.stringify(context);
    void this.store.use((reads) => {
      for (const { reportedFor, ...read } of Object.values(reads)) {
        if (Date.now() - read.at > AGE_MAX_MS) {
          delete reads[read.flag];
        } else if (read.context.targetingKey !== context.targetingKey && reportedFor !== json) {
          this.reports.earlierRead(context, read);
          reads[read.flag].reportedFor = json;
        }
      }
      for (const read of unsaved.splice(0)) reads[read.flag] = read;
    });
  }
}
