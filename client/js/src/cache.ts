// The cache file. Its content is the core's.

import { crypto, fs, path as paths } from './node.js';

export class Cache {
  readonly #path: string;
  #writable = true;
  #writing = Promise.resolve(true);

  constructor(
    path: string,
    private readonly warn: (message: string) => void,
  ) {
    this.#path = paths.resolve(path);
  }

  /** A damaged file is replaced later. One of another environment or a newer release is left alone. */
  load(restore: (bytes: Uint8Array) => void): void {
    try {
      restore(fs.readFileSync(this.#path));
    } catch (error) {
      const { code, message } = error as NodeJS.ErrnoException;
      if (code === 'ENOENT') return;
      this.#writable = code === 'damaged';
      this.warn(`the flag cache is not used: ${this.#path}: ${message}`);
    }
  }

  /** Replaces the file atomically, after any earlier write. Resolves to whether that needs no retry. */
  save(encode: () => Uint8Array): Promise<boolean> {
    this.#writing = this.#writing
      .then(() => this.#replace(encode))
      .then(
        () => true,
        (error: Error) => {
          this.warn(
            `the flag cache was not written: ${this.#path}: ${(error as NodeJS.ErrnoException).code ?? error.message}`,
          );
          return false;
        },
      );
    return this.#writing;
  }

  async #replace(encode: () => Uint8Array): Promise<void> {
    const bytes = this.#writable ? encode() : undefined;
    if (!bytes?.length) return;
    const aside = `${this.#path}.${crypto.randomUUID()}.new`;
    const file = await fs.promises.open(aside, 'wx', 0o600);
    try {
      await file
        .writeFile(bytes)
        .then(() => file.sync())
        .finally(() => file.close());
      await fs.promises.rename(aside, this.#path);
    } finally {
      await fs.promises.rm(aside, { force: true });
    }
  }
}
