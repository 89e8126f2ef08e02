import { encodeInto } from './utf8.js';

/** In place of a one-byte length: four bytes of length follow. */
const LONG = 127;

/** The module's input buffer. Positions are relative to its start. */
export class Input {
  #bytes = new Uint8Array(0);
  #view = new DataView(this.#bytes.buffer);
  /** Counts the requests that began to write, to notice one that interrupts another. */
  uses = 0;

  constructor(
    private readonly memory: WebAssembly.Memory,
    private readonly grow: (length: number) => number,
  ) {}

  /** For when the module may have freed the buffer. */
  forget(): void {
    this.#bytes = new Uint8Array(0);
  }

  /** The length of a view also becomes 0 when the module's memory grows. */
  #reserve(length: number): Uint8Array {
    return length > this.#bytes.length
      ? this.#enlarge(Math.max(length + (length >> 2), 4096))
      : this.#bytes;
  }

  #enlarge(length: number): Uint8Array {
    const start = this.grow(length) >>> 0;
    this.#view = new DataView(this.memory.buffer, start, length);
    return (this.#bytes = new Uint8Array(this.memory.buffer, start, length));
  }

  /** A copy of what was written up to `end`. */
  copy(end: number): Uint8Array {
    return this.#bytes.slice(0, end);
  }

  // Each of these returns the position after what it wrote.

  byte(at: number, value: number): number {
    this.#reserve(at + 1)[at] = value;
    return at + 1;
  }

  number(at: number, value: number): number {
    this.#reserve(at + 8);
    this.#view.setFloat64(at, value, true);
    return at + 8;
  }

  raw(at: number, bytes: Uint8Array): number {
    this.#reserve(at + bytes.length).set(bytes, at);
    return at + bytes.length;
  }

  /** A length and UTF-8. Copying short ASCII by hand is several times faster than the encoder. */
  text(at: number, text: string): number {
    const length = text.length;
    if (length >= LONG) return this.#encode(at, text);
    const bytes = this.#reserve(at + 1 + length);
    let units = 0;
    for (let n = 0; n < length; n++) {
      const unit = text.charCodeAt(n);
      bytes[at + 1 + n] = unit;
      units |= unit;
    }
    bytes[at] = length;
    return units < 0x80 ? at + 1 + length : this.#encode(at, text);
  }

  /** A lone surrogate becomes U+FFFD. */
  #encode(at: number, text: string): number {
    const bytes = this.#reserve(at + 5 + 3 * text.length);
    const written = encodeInto(text, bytes.subarray(at + 5));
    bytes[at] = LONG;
    this.#view.setUint32(at + 1, written, true);
    return at + 5 + written;
  }
}
