import type { Logger } from './types.js';

/** Bounds the memory for messages that were logged, and the number of warnings about values. */
const REMEMBERED_MAX = 256;
const NAME_LENGTH_MAX = 100;

export class Log {
  readonly #recent = new Set<string>();
  readonly #given = new Set<string>();
  readonly #topics = new Set<string>();

  constructor(private readonly logger: Logger) {}

  warn(message: string): void {
    try {
      this.logger.warn(`pennon: ${message}`);
    } catch {
      // A broken logger must not fail an evaluation, or hide the warning.
      console.warn(`pennon: ${message}`);
    }
  }

  /** Does not repeat a message until `forget` is called with it. */
  warnUnlessRecent(message: string): void {
    if (this.#recent.has(message)) return;
    if (this.#recent.size >= REMEMBERED_MAX) this.#recent.clear();
    this.#recent.add(message);
    this.warn(message);
  }

  forget(message: string): void {
    this.#recent.delete(message);
  }

  /** For a message without variable parts. */
  warnOnce(message: string): void {
    if (this.#given.has(message)) return;
    this.#given.add(message);
    this.warn(message);
  }

  /** Warns once per name, up to a limit, because applications can generate names without end. */
  warnOnceAbout(kind: 'flag' | 'attribute', name: string, problem: string): void {
    const topic = `${kind} ${quote(name)}`;
    if (this.#topics.has(topic)) return;
    if (this.#topics.size >= REMEMBERED_MAX)
      return this.warnOnce('further warnings about flags and attributes are suppressed');
    this.#topics.add(topic);
    this.warn(`${topic} ${problem}`);
  }
}

/** Shortens a name from the application, and escapes its control characters. */
export function quote(name: string): string {
  const escape = (control: string) => `\\u${control.charCodeAt(0).toString(16).padStart(4, '0')}`;
  return JSON.stringify(name.slice(0, NAME_LENGTH_MAX)).replace(/[\x7f-\x9f\u2028\u2029]/g, escape);
}
