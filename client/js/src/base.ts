import type { Core, Reply } from './core.js';
import { Flags } from './flags.js';
import { SubjectFlags } from './subject-flags.js';
import type { Attributes, Change, OutcomeId, Status, SubjectKey } from './types.js';

/** What all clients have, whatever their runtime. */
export abstract class BaseClient extends Flags {
  readonly #core: Core;
  readonly #onChange = new Set<(change: Change) => unknown>();
  readonly #onFreshness = new Set<(fresh: boolean) => unknown>();
  /** Created for the first pin, because some edge runtimes lack the class. */
  #pins?: FinalizationRegistry<number>;
  #pinned?: Flags;
  #lastPin = 0;
  #wasFresh = false;

  /** @internal */
  constructor(core: Core) {
    super(core, 0);
    this.#core = core;
    core.listeners.add((reply) => this.#receive(reply));
  }

  /** The version of the snapshot; null before the first one. */
  get version(): number | null {
    return this.#core.last.status.version;
  }

  /**
   * The current snapshot, so that one request sees one version. The garbage collector releases it.
   * Past the staleness bound, a pin follows kill switches but no other change, and logs a warning.
   */
  pin(): Flags {
    if (this.#pinned) return this.#pinned;
    this.#pins ??= new FinalizationRegistry((pin) => this.#core.send({ op: 'unpin', pin }));
    const pin = ++this.#lastPin;
    const pinned = (this.#pinned = new Flags(this.#core, pin));
    this.#pins.register(pinned, pin);
    this.#core.send({ op: 'pin', pin });
    return pinned;
  }

  /** A pin with a subject, for one request. The subject is converted now, so later changes to `attributes` have no effect. */
  for(subjectKey: SubjectKey, attributes?: Attributes): SubjectFlags {
    const subject = this.#core.encodeSubject(subjectKey, attributes);
    return new SubjectFlags(this.#core, this.pin(), subject);
  }

  /**
   * Queues an outcome for experiments. An invalid one counts as dropped.
   * Of the attributes, only those that a metric's filter or an experiment's unit names are sent.
   * With an `id`, such as an order's, it counts once, however many processes and pages track it.
   */
  track(
    metric: string,
    subjectKey: SubjectKey,
    value?: number,
    attributes?: Attributes,
    id?: OutcomeId,
  ): void {
    this.#core.track(metric, subjectKey, value, attributes, id);
  }

  /** Calls back after a change, before its receipt is sent. Returns a function that unsubscribes. */
  onChange(callback: (change: Change) => unknown): () => void {
    return subscribe(this.#onChange, callback);
  }

  /** Calls back when the snapshot becomes fresh (true) or stale (false). */
  onFreshness(callback: (fresh: boolean) => unknown): () => void {
    return subscribe(this.#onFreshness, callback);
  }

  status(): Status {
    return this.#core.send({ op: 'status' }).status;
  }

  #receive({ published, status, change }: Reply): void {
    const wasFresh = this.#wasFresh;
    this.#wasFresh = status.fresh;
    if (published) this.#pinned = undefined;
    if (status.fresh !== wasFresh) this.#notify(this.#onFreshness, status.fresh);
    if (change) this.#notify(this.#onChange, change);
  }

  #notify<T>(callbacks: Set<(event: T) => unknown>, event: T): void {
    for (const callback of [...callbacks]) {
      // Catches both a throw and a rejection.
      new Promise((resolve) => resolve(callback(event))).catch((error) =>
        this.#core.log.warn(`a callback threw: ${String(error)}`),
      );
    }
  }
}

export function subscribe<T>(
  callbacks: Set<(event: T) => unknown>,
  callback: (event: T) => unknown,
): () => void {
  const own = (event: T) => callback(event);
  callbacks.add(own);
  return () => void callbacks.delete(own);
}
