// One instance of the WebAssembly module. wasm/lib.rs and wasm/messages.rs are the other side.

import { Clock } from './clock.js';
import { Input } from './input.js';
import { writeSubject } from './subject.js';
import type { Change, Details, JsonValue, Status } from './types.js';
import { base64 } from './wasm.js';

export interface Request {
  id: number;
  host: string;
  port: number;
  secure: boolean;
  method: string;
  path: string;
  headers: Record<string, string>;
  body: string;
  pooled: boolean;
}

export type Command = ({ do: 'send' } & Request) | { do: 'abort'; id: number } | { do: 'save' } | { do: 'warn'; message: string };

export type IoEvent =
  | { kind: 'cache' | 'bootstrap' | 'start' | 'tick' | 'flush' | 'close' }
  | { kind: 'saved'; done: boolean }
  | { kind: 'reached' | 'requested' | 'data' | 'end'; id: number }
  | { kind: 'head'; id: number; status: number; headers: string[] }
  | { kind: 'failed'; id: number; message: string };

export type TestEvent = { subject_key: string } & ({ flag: string; variant: string } | { metric: string; value?: number });

export interface Reply {
  status: Status;
  /** Whether the snapshot or its proof of freshness was replaced. */
  published: boolean;
  change: Change | null;
  /** Events that have left the queue for good. */
  settled: number;
  /** The HTTP status of the last error. */
  httpStatus?: number | null;
  commands?: Command[];
  wakeAt?: number;
  /** Whether no request is in flight or waiting. */
  idle?: boolean;
  events?: TestEvent[];
}

interface Exports {
  memory: WebAssembly.Memory;
  input: (length: number) => number;
  output: () => number;
  call: (length: number, payloadLength: number, now: number, unixMs: number) => number;
  cache: () => number;
  value: (length: number, now: number, unixMs: number, pin: number) => number;
  details: (length: number, now: number, unixMs: number, pin: number, record: number) => number;
  track: (length: number, now: number, unixMs: number, hasValue: number, value: number) => number;
}

const FAILED: Details = { reason: 'NOT_READY', enabled: false, exposureDue: false, configVersion: 0, fresh: false };

let compiled: WebAssembly.Module | undefined;

export class Core {
  readonly clock = new Clock();
  readonly #wasm: Exports;
  readonly #input: Input;

  constructor() {
    compiled ??= new WebAssembly.Module(Buffer.from(base64, 'base64'));
    this.#wasm = new WebAssembly.Instance(compiled).exports as unknown as Exports;
    this.#input = new Input(this.#wasm.memory, this.#wasm.input);
  }

  /** Throws a TypeError if the module rejects the message. */
  call(message: object, payload: Uint8Array = new Uint8Array(0)): Reply {
    const json = Buffer.from(JSON.stringify(message));
    this.#input.uses++;
    this.#input.raw(this.#input.raw(0, json), payload);
    this.#input.forget();
    const length = this.#wasm.call(json.length, payload.length, this.clock.now(), this.clock.unixMs);
    const reply = this.#json(length) as Reply | { error: string };
    if ('error' in reply) throw new TypeError(reply.error);
    return reply;
  }

  cache(): Buffer {
    return Buffer.from(this.#output(this.#wasm.cache()));
  }

  // Evaluations never throw. The module traps only if it runs out of memory, and then callers get their defaults.

  value(pin: number, flag: unknown, key: unknown, attributes: unknown): JsonValue | undefined {
    try {
      const length = writeSubject(this.#input, flag, key, attributes);
      const result = this.#wasm.value(length, this.clock.atLatest(), this.clock.unixMs, pin);
      if (result < 0) return result === -2;
      return result === 0 ? undefined : (this.#json(result) as JsonValue);
    } catch {
      return undefined;
    }
  }

  details(pin: number, flag: unknown, key: unknown, attributes: unknown, record: boolean): Details {
    try {
      const length = writeSubject(this.#input, flag, key, attributes);
      return this.#json(this.#wasm.details(length, this.clock.now(), this.clock.unixMs, pin, Number(record))) as Details;
    } catch {
      return { ...FAILED };
    }
  }

  track(metric: unknown, key: unknown, value: unknown): void {
    const length = writeSubject(this.#input, metric, key, undefined);
    const hasValue = Number(value !== undefined && value !== null);
    this.#wasm.track(length, this.clock.now(), this.clock.unixMs, hasValue, typeof value === 'number' ? value : NaN);
  }

  #output(length: number): Buffer {
    return Buffer.from(this.#wasm.memory.buffer, this.#wasm.output() >>> 0, length);
  }

  #json(length: number): unknown {
    return JSON.parse(this.#output(length).toString());
  }
}
