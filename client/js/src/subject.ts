// Encodes a flag key and a subject for wasm/subject.rs, and reports what cannot be used.

import type { Input } from './input.js';
import type { Log } from './log.js';
import { type Scalar, flatten, keyOf } from './values.js';

const TEXT = 0,
  NUMBER = 1,
  FALSE = 2,
  TRUE = 3,
  INTEGER = 4,
  LIST = 5,
  END = 6;

const UNUSABLE_KEY =
  'a subject key is not a string, a whole number or an object with a text form, and is treated as the empty key, ' +
  "which is in no rollout; pass '' if there is no subject";
const UNUSABLE_ATTRIBUTES =
  'the attributes are not an object or a Map with usable keys, and are ignored in whole or in part';
const UNUSABLE_ATTRIBUTE =
  'is ignored in whole or in part; use strings, finite numbers, booleans, dates and lists of them, ' +
  'under a name other than subject_key';

/** A subject that was converted once, for many reads. */
export class EncodedSubject {
  /** Undefined if the application's key was unusable. */
  readonly key: string | undefined;
  readonly #bytes: Uint8Array;

  constructor(key: string | undefined, bytes: Uint8Array) {
    this.key = key;
    this.#bytes = bytes;
  }

  /** Unlike `instanceof`, this runs no trap of an application's proxy. */
  static is(value: unknown): value is EncodedSubject {
    return typeof value === 'object' && value !== null && #bytes in value;
  }

  /** What `writeSubject` wrote for it, with an empty flag key. */
  get bytes(): Uint8Array {
    return this.#bytes;
  }
}

/** Returns the number of bytes written. */
export function writeSubject(
  input: Input,
  log: Log,
  flag: unknown,
  key: unknown,
  attributes: unknown,
): number {
  const use = ++input.uses;
  try {
    const length = writePlain(input, flag, key, attributes);
    // A getter can call the client, which overwrites the buffer.
    if (length > 0 && use === input.uses) return length;
  } catch {
    // A getter threw; the attribute is left out below.
  }
  return writeConverted(input, log, flag, key, attributes);
}

function writeConverted(
  input: Input,
  log: Log,
  flag: unknown,
  key: unknown,
  attributes: unknown,
): number {
  // Everything that runs the application's code, its logger too, comes before the first write.
  const flagText = keyOf(flag);
  const keyText = keyOf(key);
  if (keyText === undefined) log.warnOnce(UNUSABLE_KEY);
  const flat = flatten(attributes, (name) => {
    if (name === undefined) log.warnOnce(UNUSABLE_ATTRIBUTES);
    else log.warnOnceAbout('attribute', name, UNUSABLE_ATTRIBUTE);
  });

  let at = input.text(input.text(0, flagText ?? ''), keyText ?? '');
  for (const [name, value] of flat) {
    at = input.text(at, name);
    if (Array.isArray(value)) {
      at = input.byte(
        value.reduce((end: number, item) => writeScalar(input, end, item), input.byte(at, LIST)),
        END,
      );
    } else {
      at = writeScalar(input, at, value);
    }
  }
  return at;
}

/** The common case, without allocation: an object of strings, numbers and booleans. Returns 0 for anything else. */
function writePlain(input: Input, flag: unknown, key: unknown, attributes: unknown): number {
  if (typeof flag !== 'string' || typeof key !== 'string') return 0;
  let at = input.text(input.text(0, flag), key);
  if (attributes === undefined || attributes === null) return at;
  if (Object.getPrototypeOf(attributes) !== Object.prototype) return 0;
  for (const name in attributes) {
    if (!Object.prototype.hasOwnProperty.call(attributes, name)) continue;
    const value = (attributes as Record<string, unknown>)[name];
    if (name === 'subject_key') return 0;
    if (
      typeof value === 'string' ||
      typeof value === 'boolean' ||
      (typeof value === 'number' && Number.isFinite(value))
    ) {
      at = writeScalar(input, input.text(at, name), value);
    } else if (value !== undefined && value !== null) {
      return 0;
    }
  }
  return at;
}

function writeScalar(input: Input, at: number, value: Scalar): number {
  if (typeof value === 'string') return input.text(input.byte(at, TEXT), value);
  if (typeof value === 'number') return input.number(input.byte(at, NUMBER), value);
  if (typeof value === 'boolean') return input.byte(at, value ? TRUE : FALSE);
  return input.text(input.byte(at, INTEGER), value.toString());
}
