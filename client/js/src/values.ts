// Converts an application's values by the rule in docs/reference/policies.md, "Subjects".

import { decodeStrictly } from './utf8.js';

export type Scalar = string | number | boolean | bigint;
export type Attribute = Scalar | Scalar[];

// Objects can share children or be generated without end, and so can the items of an iterable.
const DEPTH_MAX = 16;
const NESTED_MAX = 256;
const ITERATED_MAX = 100_000;

const UNUSABLE = Symbol('unusable');

/** What a value stands for. An object is an array of unconverted items, a Map, or a record. */
type Form = Scalar | object | null | typeof UNUSABLE;

/** What the types of libraries are recognized by. */
interface Foreign {
  _bsontype?: unknown;
  epochMilliseconds?: unknown;
  next?: unknown;
  toCanonical?: unknown;
  toFixed?: () => string;
  toISOString?: unknown;
  toJSDate?: unknown;
  toJSON?: unknown;
  toNumber?: unknown;
  toString: () => string;
}

/** The text of a subject key or of a key in a Map; undefined if it is unusable. */
export function keyOf(value: unknown): string | undefined {
  const form = formOf(value);
  if (typeof form === 'string') return form;
  if (typeof form === 'bigint') return form.toString();
  return typeof form === 'number' && Number.isSafeInteger(form) ? form.toString() : undefined;
}

/** The text of an outcome's id, as a page has it; empty without an id, and undefined if it is unusable. */
export function outcomeIdOf(value: unknown): string | undefined {
  if (value === undefined || value === null) return '';
  return typeof value === 'number' && Number.isFinite(value) ? String(value) : keyOf(value);
}

/** NaN for what is not a number. */
export function numberOf(value: unknown): number {
  const form = formOf(value);
  return typeof form === 'number' || typeof form === 'bigint' ? Number(form) : NaN;
}

interface Level {
  name: string | undefined;
  record: object;
  parents: object[];
  /** Whether only its own properties are read, and nothing is reported. */
  isExtra: boolean;
}

/** Attributes by dotted name. `report` gets the name of each unusable one, or undefined for the argument itself. */
export function flatten(
  attributes: unknown,
  report: (name: string | undefined) => void,
): Map<string, Attribute> {
  const flat = new Map<string, Attribute>();
  // Read breadth first, so that the less nested of two equal names wins.
  const levels: Level[] = [];

  /** Returns whether all of the value is usable. */
  const add = (
    name: string | undefined,
    value: unknown,
    parents: object[],
    isExtra: boolean,
  ): boolean => {
    const form = formOf(value);
    const nest = (record: object, isExtra: boolean): boolean => {
      if (
        parents.includes(value as object) ||
        parents.length >= DEPTH_MAX ||
        levels.length > NESTED_MAX
      )
        return false;
      levels.push({ name, record, parents: [...parents, value as object], isExtra });
      return true;
    };
    const isUsable =
      form === null ||
      (isRecord(form) ? nest(form, isExtra) : name !== undefined && addLeaf(flat, name, form));
    // Stored rules may name the properties of an object that has a form of its own, so those are attributes too.
    if (
      form !== value &&
      typeof form !== 'number' &&
      typeof form !== 'bigint' &&
      hasExtraFields(value)
    )
      nest(value, true);
    return isUsable;
  };

  if (!attempt(() => add(undefined, attributes, [], false))) report(undefined);
  for (const { name: parent, record, parents, isExtra } of levels) {
    const isComplete = attempt(() => {
      let hasAllKeys = true;
      for (const field of fieldsOf(record, isExtra)) {
        const key = keyOf(field);
        hasAllKeys &&= key !== undefined;
        if (key === undefined) continue;
        const name = parent === undefined ? key : `${parent}.${key}`;
        const read = (): unknown => (isMap(record) ? record.get(field) : Reflect.get(record, key));
        if (!attempt(() => add(name, read(), parents, isExtra)) && !isExtra) report(name);
      }
      return hasAllKeys;
    });
    if (!isComplete && !isExtra) report(parent);
  }
  return flat;
}

/** Getters and proxies can throw. */
function attempt(read: () => boolean): boolean {
  try {
    return read();
  } catch {
    return false;
  }
}

/** Returns whether all of the value is usable. */
function addLeaf(flat: Map<string, Attribute>, name: string, form: Form): boolean {
  if (name === 'subject_key') return false;
  if (!Array.isArray(form)) {
    const scalar = scalarOf(form);
    if (scalar !== undefined && !flat.has(name)) flat.set(name, scalar);
    return scalar !== undefined;
  }
  const items = form.map((item) => formOf(item)).filter((item) => item !== null);
  const usable = items.map(scalarOf).filter((item) => item !== undefined);
  if (!flat.has(name)) flat.set(name, usable);
  return usable.length === items.length;
}

function scalarOf(form: Form): Scalar | undefined {
  if (typeof form === 'string' || typeof form === 'boolean') return form;
  if (typeof form === 'bigint' && form >= -(2n ** 63n) && form < 2n ** 64n) return form;
  const number = typeof form === 'bigint' ? Number(form) : form;
  return typeof number === 'number' && Number.isFinite(number) ? number : undefined;
}

function formOf(value: unknown, depth = 0): Form {
  if (value === null || value === undefined) return null;
  if (typeof value === 'function' || typeof value === 'symbol' || depth > DEPTH_MAX)
    return UNUSABLE;
  if (typeof value !== 'object') return value;
  try {
    return builtinForm(value) ?? foreignForm(value, depth);
  } catch {
    return UNUSABLE;
  }
}

function builtinForm(value: object): Form | undefined {
  // Object.values skips the holes of a sparse array, however long it is.
  if (Array.isArray(value)) return Object.values<unknown>(value);
  switch (tagOf(value)) {
    case 'Date':
    case 'String':
    case 'Number':
    case 'Boolean':
    case 'BigInt':
      return value.valueOf();
    case 'Map':
      return value;
    case 'Set':
      return [...(value as Set<unknown>)];
    case 'Uint8Array':
      return decodeStrictly(value as Uint8Array) ?? UNUSABLE;
    case 'ArrayBuffer':
      return decodeStrictly(new Uint8Array(value as ArrayBuffer)) ?? UNUSABLE;
    default:
      return undefined;
  }
}

function foreignForm(value: Foreign, depth: number): Form {
  // Temporal; then Day.js, Moment and Luxon.
  if (!isPlain(value) && typeof value.epochMilliseconds === 'number')
    return value.epochMilliseconds;
  if (typeof value.toISOString === 'function' || typeof value.toJSDate === 'function')
    return Number(value);
  if (typeof value.toNumber === 'function' || value._bsontype === 'Decimal128')
    return decimalOf(value);
  // The ULIDs and UUIDs of id128 have only the second method.
  const toJson = value.toJSON ?? value.toCanonical;
  if (typeof toJson === 'function') {
    const json: unknown = toJson.call(value);
    return json === value ? value : formOf(json, depth + 1);
  }
  if (Symbol.iterator in value) return itemsOf(value as Foreign & Iterable<unknown>);
  const text = typeof value.toString === 'function' ? value.toString() : undefined;
  if (typeof text === 'string' && text !== `[object ${tagOf(value)}]`) return text;
  return isPlain(value) || fieldsOf(value, false).length > 0 ? value : UNUSABLE;
}

/** A whole decimal keeps all its digits. */
function decimalOf(value: Foreign): number | bigint {
  const text = value.toString();
  const number = Number(text);
  const hasExponent = Number.isInteger(number) && /e\+/i.test(text);
  const digits = /^(-?\d+)(\.0*)?$/.exec(hasExponent && value.toFixed ? value.toFixed() : text);
  return digits ? BigInt(digits[1]) : number;
}

function itemsOf(iterable: Foreign & Iterable<unknown>): Form {
  // Reading an iterator would use it up, so that the next flag would see another subject.
  if (typeof iterable.next === 'function') return UNUSABLE;
  const items = [];
  for (const item of iterable) {
    if (items.push(item) > ITERATED_MAX) return UNUSABLE;
  }
  return items;
}

/** The keys of a Map, or the own properties of a record and the getters of its class. */
function fieldsOf(record: object, isOwnOnly: boolean): unknown[] {
  if (isMap(record)) return [...record.keys()];
  const names = Object.keys(record);
  let holder = record;
  for (let depth = 0; !isOwnOnly && !isPlain(holder) && depth < DEPTH_MAX; depth++) {
    holder = Object.getPrototypeOf(holder) as object;
    for (const [name, property] of Object.entries(Object.getOwnPropertyDescriptors(holder))) {
      if (property.get && !names.includes(name)) names.push(name);
    }
  }
  return names;
}

function hasExtraFields(value: unknown): value is object {
  if (
    typeof value !== 'object' ||
    value === null ||
    Array.isArray(value) ||
    ArrayBuffer.isView(value)
  )
    return false;
  return !('_bsontype' in value) && Object.keys(value).length > 0;
}

function isRecord(form: Form): form is object {
  return typeof form === 'object' && form !== null && !Array.isArray(form);
}

// These avoid `instanceof`, which fails for objects of another realm, as under jest.

function tagOf(value: object): string {
  return Object.prototype.toString.call(value).slice('[object '.length, -1);
}

function isMap(value: object): value is Map<unknown, unknown> {
  return tagOf(value) === 'Map';
}

function isPlain(value: object): boolean {
  const prototype: unknown = Object.getPrototypeOf(value);
  return prototype === null || Object.getPrototypeOf(prototype) === null;
}
