import type { Core } from './core.js';
import type { Attributes, Details, JsonValue } from './types.js';

/**
 * Evaluates flags. Every method is synchronous, does no IO and never throws. A getter returns its default if the flag is
 * missing, has another type, or must not be served while stale.
 */
export class Flags {
  readonly #core: Core;
  readonly #pin: number;

  /** @internal */
  constructor(core: Core, pin: number) {
    this.#core = core;
    this.#pin = pin;
  }

  /** Whether a boolean flag is true for the subject. */
  isEnabled(flag: string, subjectKey = '', attributes?: Attributes): boolean {
    return this.#core.value(this.#pin, flag, subjectKey, attributes) === true;
  }

  getBoolean(flag: string, subjectKey: string, attributes: Attributes | undefined, defaultValue: boolean): boolean {
    const value = this.#core.value(this.#pin, flag, subjectKey, attributes);
    return typeof value === 'boolean' ? value : defaultValue;
  }

  getString(flag: string, subjectKey: string, attributes: Attributes | undefined, defaultValue: string): string {
    const value = this.#core.value(this.#pin, flag, subjectKey, attributes);
    return typeof value === 'string' ? value : defaultValue;
  }

  getNumber(flag: string, subjectKey: string, attributes: Attributes | undefined, defaultValue: number): number {
    const value = this.#core.value(this.#pin, flag, subjectKey, attributes);
    return typeof value === 'number' ? value : defaultValue;
  }

  /** The value of a flag of any type. Objects and arrays are fresh copies. */
  getJson(flag: string, subjectKey: string, attributes: Attributes | undefined, defaultValue: JsonValue): JsonValue {
    return this.#core.value(this.#pin, flag, subjectKey, attributes) ?? defaultValue;
  }

  /** The value with its variant, reason, version and freshness. */
  details(flag: string, subjectKey = '', attributes?: Attributes): Details {
    return this.#core.details(this.#pin, flag, subjectKey, attributes, false);
  }

  /** As `details`, and records an exposure even if the flag asks for none. */
  recordExposure(flag: string, subjectKey: string, attributes?: Attributes): Details {
    return this.#core.details(this.#pin, flag, subjectKey, attributes, true);
  }
}
