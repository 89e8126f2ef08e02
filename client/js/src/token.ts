import type { Log } from './log.js';
import { fs, path as paths, util } from './node.js';

const ENCODINGS_BY_MARK: Record<string, string> = { fffe: 'utf-16le', feff: 'utf-16be' };

/** Reads UTF-8, or UTF-16 if a byte order mark says so. The result has no mark. */
export function readText(path: string): string {
  const bytes = fs.readFileSync(path);
  const encoding = ENCODINGS_BY_MARK[bytes.toString('hex', 0, 2)] ?? 'utf-8';
  const message = `${path} has an invalid text encoding; save it as UTF-8`;
  let text: string;
  try {
    text = new util.TextDecoder(encoding, { fatal: true }).decode(bytes);
  } catch {
    throw new TypeError(message);
  }
  // A NUL means UTF-16 without a mark, UTF-32 or binary data.
  if (text.includes('\0')) throw new TypeError(message);
  return text;
}

/** A token that can be rotated while the client runs. */
export class TokenFile {
  readonly #path: string;
  token: string;

  /** Throws if the file cannot be read. */
  constructor(
    path: string,
    private readonly log: Log,
  ) {
    this.#path = paths.resolve(path);
    this.token = readText(this.#path).trim();
  }

  /** Returns whether the file has a new token. A file that is being replaced can be missing or empty. */
  reload(): boolean {
    try {
      const token = readText(this.#path).trim();
      if (!token) throw new Error('it is empty');
      const isNew = token !== this.token;
      this.token = token;
      return isNew;
    } catch (error) {
      const { code, message } = error as NodeJS.ErrnoException;
      this.log.warnUnlessRecent(
        `the old token stays in use: cannot read ${this.#path}: ${code ?? message}`,
      );
      return false;
    }
  }
}
