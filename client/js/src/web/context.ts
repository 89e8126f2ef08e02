// A page's context as JSON. An odd attribute must not stop the provider, or a disabled flag would get the code's default.

import type { EvaluationContext } from '@openfeature/web-sdk';
import { warn } from './nodes.js';

/** A deep copy. It converts only what JSON loses or throws on. */
export function plainContext(context: unknown): EvaluationContext {
  // By each object that is being written, the caller's objects from the context down to it.
  const paths = new Map<unknown, unknown[]>();
  function replace(this: unknown, name: string, value: unknown): unknown {
    // As digits, a large id is still bucketed exactly.
    if (typeof value === 'bigint')
      return Number.isSafeInteger(Number(value)) ? Number(value) : String(value);
    const path = paths.get(this) ?? [];
    if (path.includes(value)) return warn(`attribute ${name} is a cycle, and is ignored`);
    const plain: unknown =
      value instanceof Set ? [...value] : value instanceof Map ? Object.fromEntries(value) : value;
    paths.set(plain, [...path, value]);
    return plain;
  }
  return JSON.parse(JSON.stringify(context, replace)) as EvaluationContext;
}
