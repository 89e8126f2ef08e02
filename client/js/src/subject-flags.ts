import type { Core } from './core.js';
import type { Flags } from './flags.js';
import type { EncodedSubject } from './subject.js';
import type { Attributes, Details, JsonValue, OutcomeId } from './types.js';

/** A pin with a subject, for one request. Its methods are those of the client, without the subject. */
export class SubjectFlags {
  readonly #core: Core;
  readonly #pin: Flags;
  readonly #subject: EncodedSubject;

  /** @internal */
  constructor(core: Core, pin: Flags, subject: EncodedSubject) {
    this.#core = core;
    this.#pin = pin;
    this.#subject = subject;
  }

  /** Whether a boolean flag is true for the subject. */
  isEnabled(flag: string): boolean {
    return this.#pin.isEnabled(flag, this.#subject);
  }

  getBoolean(flag: string, defaultValue: boolean): boolean {
    return this.#pin.getBoolean(flag, this.#subject, undefined, defaultValue);
  }

  getString(flag: string, defaultValue: string): string {
    return this.#pin.getString(flag, this.#subject, undefined, defaultValue);
  }

  /** An integer beyond 2^53 is rounded, with a warning. `getBigInt` is exact. */
  getNumber(flag: string, defaultValue: number): number {
    return this.#pin.getNumber(flag, this.#subject, undefined, defaultValue);
  }

  /** The exact value of a number flag. The default also applies if the number is not whole. */
  getBigInt(flag: string, defaultValue: bigint): bigint {
    return this.#pin.getBigInt(flag, this.#subject, undefined, defaultValue);
  }

  /** The value of a flag of any type. Objects and arrays are fresh copies. */
  getJson(flag: string, defaultValue: JsonValue): JsonValue {
    return this.#pin.getJson(flag, this.#subject, undefined, defaultValue);
  }

  /** The value with its variant, reason, version and freshness. */
  details(flag: string): Details {
    return this.#pin.details(flag, this.#subject);
  }

  /** The details of every flag that is not archived. Records no exposures. */
  allFlags(): Record<string, Details> {
    return this.#pin.allFlags(this.#subject);
  }

  /** What a browser token of this application would get, as JSON that is safe inside a script element. */
  browserFlags(application?: string): string {
    return this.#pin.browserFlags(this.#subject, undefined, application);
  }

  /** As `details`, and records an exposure even if the flag asks for none. */
  recordExposure(flag: string): Details {
    return this.#pin.recordExposure(flag, this.#subject);
  }

  /** Queues an outcome of the subject. The attributes describe the outcome; the subject's own are not sent. */
  track(metric: string, value?: number, attributes?: Attributes, id?: OutcomeId): void {
    this.#core.track(metric, this.#subject.key, value, attributes, id);
  }
}
