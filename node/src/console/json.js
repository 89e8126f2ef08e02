// JSON without loss, and what differs between two values.
//
// A number that a browser cannot hold exactly, or would write in another way, stays the text that it was: who saves
// a policy changes what they meant to change and nothing else.

/** Whether this browser can do that. */
export const isAble = typeof JSON.rawJSON === 'function';

export function parse(text) {
  // The reviver is slow, and only fractions, exponents, -0 and long integers need it.
  if (!/(?:^|[:,[])\s*(?:-0|-?\d+[.eE]|-?\d{16})/.test(text)) return JSON.parse(text);
  return JSON.parse(text, (_, value, context) => (
    typeof value === 'number' && String(value) !== context.source ? JSON.rawJSON(context.source) : value
  ));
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

/** Lines on both sides that are compared at most; beyond that both are shown whole. */
const CELLS_MAX = 4_000_000;

/** The lines of two texts in order, each with `-`, `+` or a space. */
export function differences(before, after) {
  const [old, now] = [before, after].map((text) => (text === '' ? [] : text.split('\n')));
  let start = 0;
  while (start < old.length && start < now.length && old[start] === now[start]) start += 1;
  let end = 0;
  while (end < old.length - start && end < now.length - start && old.at(-1 - end) === now.at(-1 - end)) end += 1;
  const same = (lines) => lines.map((line) => [' ', line]);
  const middle = changed(old.slice(start, old.length - end), now.slice(start, now.length - end));
  return [...same(old.slice(0, start)), ...middle, ...same(old.slice(old.length - end))];
}

function changed(old, now) {
  const whole = [...old.map((line) => ['-', line]), ...now.map((line) => ['+', line])];
  if (old.length * now.length > CELLS_MAX) return whole;
  // How long the longest common part is from here on.
  const width = now.length + 1;
  const common = new Uint32Array((old.length + 1) * width);
  for (let i = old.length - 1; i >= 0; i -= 1) {
    for (let j = now.length - 1; j >= 0; j -= 1) {
      common[i * width + j] = old[i] === now[j]
        ? common[(i + 1) * width + j + 1] + 1
        : Math.max(common[(i + 1) * width + j], common[i * width + j + 1]);
    }
  }
  const lines = [];
  let [i, j] = [0, 0];
  while (i < old.length && j < now.length) {
    if (old[i] === now[j]) {
      lines.push([' ', old[i]]);
      i += 1;
      j += 1;
    } else if (common[(i + 1) * width + j] >= common[i * width + j + 1]) {
      lines.push(['-', old[i]]);
      i += 1;
    } else {
      lines.push(['+', now[j]]);
      j += 1;
    }
  }
  return [...lines, ...old.slice(i).map((line) => ['-', line]), ...now.slice(j).map((line) => ['+', line])];
}
