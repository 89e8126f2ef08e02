import { booleanGetter, type Core, Getter } from './core.js';
import type { Attributes, Details, JsonValue, SubjectKey } from './types.js';

const GETTERS = {
  boolean: Getter.boolean,
  string: Getter.string,
  number: Getter.number,
  object: Getter.object,
};

/** @internal */
export type ValueType = keyof typeof GETTERS;

/**
 * Evaluates flags. Every method is synchronous, does no IO and never throws. A getter returns its default if the flag is
 * missing, has another type, or must not be served while stale. The first two are logged once per flag, and are no exposure.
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
  isEnabled(flag: string, subjectKey?: SubjectKey, attributes?: Attributes): boolean {
    // An omitted key is meant to be empty. An explicit `undefined` is usually a missing id, and is reported.
    return (
      this.#core.evaluate(
        this.#pin,
        flag,
        arguments.length < 2 ? '' : subjectKey,
        attributes,
        Getter.booleanOrFalse,
      ) === true
    );
  }

  getBoolean(
    flag: string,
    subjectKey: SubjectKey,
    attributes: Attributes | undefined,
    defaultValue: boolean,
  ): boolean {
    const getter = booleanGetter(defaultValue);
    const value = this.#core.evaluate(this.#pin, flag, subjectKey, attributes, getter);
    return typeof value === 'boolean' ? value : defaultValue;
  }

  getString(
    flag: string,
    subjectKey: SubjectKey,
    attributes: Attributes | undefined,
    defaultValue: string,
  ): string {
    const value = this.#core.value(this.#pin, flag, subjectKey, attributes, Getter.string);
    return typeof value === 'string' ? value : defaultValue;
  }

  /** An integer beyond 2^53 is rounded, with a warning. `getBigInt` is exact. */
  getNumber(
    flag: string,
    subjectKey: SubjectKey,
    attributes: Attributes | undefined,
    defaultValue: number,
  ): number {
    const value = this.#core.value(this.#pin, flag, subjectKey, attributes, Getter.number);
    return typeof value === 'number' ? value : defaultValue;
  }

  /** The exact value of a number flag. The default also applies if the number is not whole. */
  getBigInt(
    flag: string,
    subjectKey: SubjectKey,
    attributes: Attributes | undefined,
    defaultValue: bigint,
  ): bigint {
    return this.#core.integer(this.#pin, flag, subjectKey, attributes) ?? defaultValue;
  }

  /** The value of a flag of any type. Objects and arrays are fresh copies. */
  getJson(
    flag: string,
    subjectKey: SubjectKey,
    attributes: Attributes | undefined,
    defaultValue: JsonValue,
  ): JsonValue {
    return this.#core.value(this.#pin, flag, subjectKey, attributes, Getter.any) ?? defaultValue;
  }

  /** The value with its variant, reason, version and freshness. */
  details(flag: string, subjectKey?: SubjectKey, attributes?: Attributes): Details {
    return this.#core.details(
      this.#pin,
      flag,
      arguments.length < 2 ? '' : subjectKey,
      attributes,
      Getter.any,
      false,
    );
  }

  /** @internal As `details`, for a caller that uses only a value of this type. */
  detailsAs(
    type: ValueType,
    flag: string,
    subjectKey: SubjectKey,
    attributes: Attributes,
    defaultValue: unknown,
  ): Details {
    const getter = type === 'boolean' ? booleanGetter(defaultValue) : GETTERS[type];
    return this.#core.details(this.#pin, flag, subjectKey, attributes, getter, false);
  }

  /** The details of every flag that is not archived, at one version. Records no exposures. */
  allFlags(subjectKey: SubjectKey, attributes?: Attributes): Record<string, Details> {
    return this.#core.allFlags(this.#pin, subjectKey, attributes);
  }

  /**
   * What a browser token would get, as JSON that is safe inside a script element, for `pennon/web` to start from. `application` is
   * that of the token. Server-only flags are left out; until a node has said which those are, the text is `null`. Records nothing.
   */
  browserFlags(subjectKey: SubjectKey, attributes?: Attributes, application?: string): string {
    return this.#core.browserFlags(this.#pin, subjectKey, attributes, application);
  }

  /** As `details`, and records an exposure even if the flag asks for none. */
  recordExposure(flag: string, subjectKey: SubjectKey, attributes?: Attributes): Details {
    return this.#core.details(this.#pin, flag, subjectKey, attributes, Getter.any, true);
  }
}
