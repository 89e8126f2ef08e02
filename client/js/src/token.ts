import type { Log } from './log.js';
import { fs, path as paths } from './node.js';

/** Reads UTF-8, or the UTF-16 that PowerShell writes. */
export function readText(path: string): string {
  const bytes = fs.readFileSync(path);
  return bytes.toString(bytes[0] === 0xff ? 'utf16le' : 'utf8');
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
