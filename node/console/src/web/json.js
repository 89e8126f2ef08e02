// JSON without loss.
//
// A number that a browser cannot hold exactly, or would write in another way, stays the text that it was: who saves
// a policy changes what they meant to change and nothing else.

/** Whether this browser can do that. */
export const isAble = typeof JSON.rawJSON === 'function';

export function parse(text) {
  // The reviver is slow, and only fractions, exponents, -0 and long integers need it. The seconds of a time do not.
  if (!/(?:^|[:,[])\s*(?:-0|-?\d+[.eE][\d.eE+-]*\s*(?:[,\]}]|$)|-?\d{16})/.test(text))
    return JSON.parse(text);
  return JSON.parse(text, (_, value, context) =>
    typeof value === 'number' && String(value) !== context.source
      ? JSON.rawJSON(context.source)
      : value,
  );
}

/** Whether two values are equal, in whichever order their fields are. */
export function isSame(a, b) {
  if (!a || !b || typeof a !== 'object' || typeof b !== 'object') return a === b;
  return Object.keys({ ...a, ...b }).every((name) => isSame(a[name], b[name]));
}

/** What fits into a line stands on one. */
const LINE_MAX = 96;

/** A value as people write it: a line for each field, and for each part that is longer than a line. */
export function pretty(value, indent = '') {
  const isSimple = value === null || typeof value !== 'object' || JSON.isRawJSON(value);
  if (isSimple) return JSON.stringify(value);
  const deeper = `${indent}  `;
  const isList = Array.isArray(value);
  const parts = isList
    ? value.map((one) => pretty(one, deeper))
    : Object.entries(value).map(([name, one]) => `${JSON.stringify(name)}: ${pretty(one, deeper)}`);
  const [open, close] = isList ? '[]' : '{}';
  const line = `${open}${parts.join(', ')}${close}`;
  const isWhole = indent === '' && parts.length > 0;
  if (!isWhole && line.length + indent.length <= LINE_MAX && !line.includes('\n')) return line;
  return `${open}\n${parts.map((part) => deeper + part).join(',\n')}\n${indent}${close}`;
}

/** A value on one line, cut. */
export function short(value, length = 80) {
  const text = JSON.stringify(value) ?? 'nothing';
  return text.length > length ? `${text.slice(0, length - 1)}…` : text;
}
