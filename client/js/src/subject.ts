// Encodes a flag key and a subject for wasm/subject.rs. What cannot be converted counts as missing.

import { isDate, isMap, isSet } from 'node:util/types';
import type { Input } from './input.js';

const TEXT = 0, NUMBER = 1, FALSE = 2, TRUE = 3, INTEGER = 4, LIST = 5, END = 6;

// Bounds on nested objects, which can share children or be generated without end.
const DEPTH_MAX = 16;
const NESTED_MAX = 256;

type Scalar = string | number | boolean | bigint;

/** Returns the number of bytes written. */
export function writeSubject(input: Input, flag: unknown, key: unknown, attributes: unknown): number {
  const use = ++input.uses;
  try {
    const length = writePlain(input, flag, key, attributes);
    // A getter can call the client, which overwrites the buffer.
    if (length > 0 && use === input.uses) return length;
  } catch {
    // A getter threw; the attribute is left out below.
  }
  const flat = flatten(attributes);
  let at = input.text(input.text(0, keyOf(flag)), keyOf(key));
  for (const [name, value] of flat) {
    at = input.text(at, name);
    if (Array.isArray(value)) {
      at = input.byte(value.reduce((end: number, item) => writeScalar(input, end, item), input.byte(at, LIST)), END);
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
    if (typeof value === 'string' || typeof value === 'boolean' || (typeof value === 'number' && Number.isFinite(value))) {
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

function flatten(attributes: unknown): [string, Scalar | Scalar[]][] {
  const flat: [string, Scalar | Scalar[]][] = [];
  let nested = 0;
  const add = (prefix: string, object: object, parents: object[]): void => {
    // The less deeply nested of two equal names wins, so it comes last.
    const plain: typeof flat = [];
    for (const field of isMap(object) ? object.keys() : Object.keys(object)) {
      try {
        const name = prefix + keyOf(field);
        const value: unknown = isMap(object) ? object.get(field) : Reflect.get(object, field as string);
        const converted = attributeOf(value);
        if (converted !== undefined) {
          plain.push([name, converted]);
        } else if (isNested(value) && !parents.includes(value) && parents.length < DEPTH_MAX && ++nested <= NESTED_MAX) {
          add(`${name}.`, value, [...parents, value]);
        }
      } catch {
        // Missing.
      }
    }
    for (const entry of plain) flat.push(entry);
  };
  try {
    if (isNested(attributes)) add('', attributes, [attributes]);
  } catch {
    // No attributes.
  }
  return flat;
}

function isNested(value: unknown): value is object {
  return typeof value === 'object' && value !== null && !ArrayBuffer.isView(value);
}

function attributeOf(value: unknown): Scalar | Scalar[] | undefined {
  if (!Array.isArray(value) && !isSet(value)) return scalarOf(value);
  // Object.values skips the holes of a sparse array, however long it is.
  const items = isSet(value) ? [...value] : Object.values(value);
  return items.map(scalarOf).filter((item) => item !== undefined);
}

function scalarOf(value: unknown): Scalar | undefined {
  if (typeof value === 'string' || typeof value === 'boolean') return value;
  if (typeof value === 'bigint' && value >= -(2n ** 63n) && value < 2n ** 64n) return value;
  const number = typeof value === 'bigint' || isDate(value) ? Number(value) : value;
  return typeof number === 'number' && Number.isFinite(number) ? number : undefined;
}

function keyOf(value: unknown): string {
  if (typeof value === 'string') return value;
  return typeof value === 'bigint' || Number.isSafeInteger(value) ? String(value) : '';
}
