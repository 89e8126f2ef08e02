// Integers in JSON text that a `number` cannot hold.

/** A string or a number. */
const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;
const INTEGER = /^-?\d+$/;

/** Whether `JSON.parse` rounds an integer in this text. */
export function isRounded(json: string): boolean {
  if (json.length < 16 || !/\d{16}/.test(json)) return false;
  const tokens: string[] = json.match(TOKEN) ?? [];
  return tokens.some((token) => INTEGER.test(token) && BigInt(token) !== BigInt(Number(token)));
}

/** The value if it is an integer, or a whole float that cannot have been rounded. */
export function integerOf(json: string): bigint | undefined {
  if (INTEGER.test(json)) return BigInt(json);
  return Number.isSafeInteger(Number(json)) ? BigInt(Number(json)) : undefined;
}

/** As `JSON.parse`, with the integers beyond 2^53 as bigints. */
export function parse(json: string): unknown {
  const marked = json.replace(TOKEN, (token) =>
    INTEGER.test(token) && !Number.isSafeInteger(Number(token))
      ? `"\\u0000bigint:${token}"`
      : token,
  );
  return JSON.parse(marked, (_, item: unknown) => {
    const isMarked = typeof item === 'string' && item.startsWith('\0bigint:');
    return isMarked ? BigInt(item.slice('\0bigint:'.length)) : item;
  });
}

/** As `JSON.stringify`, with bigints as integers. */
export function stringify(value: unknown): string {
  const marked = JSON.stringify(value, (_, item: unknown) =>
    typeof item === 'bigint' ? `\0bigint:${item}` : item,
  );
  return marked.replace(/"\\u0000bigint:(-?\d+)"/g, '$1');
}
