// One instance of the WebAssembly module. wasm/lib.rs and wasm/messages.rs are the other side.

import { load } from '#wasm';
import type { Clock } from './clock.js';
import { Input } from './input.js';
import { Log } from './log.js';
import { integerOf, isRounded } from './numbers.js';
import { EncodedSubject, writeSubject } from './subject.js';
import type { Change, CommonOptions, Details, Flushed, JsonValue, Status } from './types.js';
import { decode, encode } from './utf8.js';
import { keyOf, numberOf, outcomeIdOf } from './values.js';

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

export type Command =
  | ({ do: 'send' } & Request)
  | { do: 'abort'; id: number }
  | { do: 'save' }
  | { do: 'warn' | 'log'; message: string };

export type IoEvent =
  | {
      kind:
        | 'cache'
        | 'bootstrap'
        | 'start'
        | 'tick'
        | 'poll'
        | 'upload'
        | 'flush'
        | 'report'
        | 'close'
        | 'leave'
        | 'abandon';
    }
  | { kind: 'token'; token: string }
  | { kind: 'saved'; done: boolean }
  | { kind: 'reached' | 'requested' | 'data' | 'end'; id: number }
  | { kind: 'head'; id: number; status: number; headers: string[] }
  | { kind: 'failed'; id: number; message: string };

export type TestEvent = { subject_key: string } & (
  | { flag: string; variant: string }
  | { metric: string; value?: number; attributes?: Record<string, string>; id?: string }
);

export interface Reply {
  status: Status;
  /** Whether the snapshot or its proof of freshness was replaced. */
  published: boolean;
  change: Change | null;
  /** Events that have left the queue for good. */
  settled: number;
  boundMs: number | null;
  /** A report of lost events, when one is due. */
  lossWarning?: string | null;
  /** Only in the reply to `takeLost`. */
  lost?: number;
  endpoints?: number;
  /** Polls that have ended, with a response or without. */
  polls?: number;
  /** When the next poll is due; null while one is in flight. */
  pollAt?: number | null;
  closed?: boolean;
  /** The HTTP status of the last error. */
  httpStatus?: number | null;
  commands?: Command[];
  wakeAt?: number;
  /** Whether no request is in flight or waiting. */
  idle?: boolean;
  /** Whether a usage report is in flight. */
  reporting?: boolean;
  events?: TestEvent[];
  /** JSON text, only in the reply to `reads`. */
  reads?: string;
}

/** `Getter` in the Rust core. */
export const enum Getter {
  any,
  boolean,
  string,
  integer,
  number,
  object,
  // Boolean getters that tell the counts their default.
  booleanOrFalse,
  booleanOrTrue,
}

export function booleanGetter(defaultValue: unknown): Getter {
  if (defaultValue === true) return Getter.booleanOrTrue;
  return defaultValue === false ? Getter.booleanOrFalse : Getter.boolean;
}

interface Exports {
  memory: WebAssembly.Memory;
  input: (length: number) => number;
  output: () => number;
  call: (length: number, payloadLength: number, now: number, unixMs: number) => number;
  cache: () => number;
  keep_subject: (length: number) => void;
  value: (length: number, now: number, unixMs: number, pin: number, getter: Getter) => number;
  details: (
    length: number,
    now: number,
    unixMs: number,
    pin: number,
    getter: Getter,
    record: number,
  ) => number;
  warning: () => number;
  all_flags: (length: number, now: number, unixMs: number, pin: number) => number;
  browser_flags: (length: number, now: number, unixMs: number, pin: number) => number;
  check_queue: () => number;
  track: (length: number, now: number, unixMs: number, hasValue: number, value: number) => number;
}

/** The module gives a value as JSON text, which has all digits. */
type RawDetails = Details & { json?: string };

const FAILED: Details = {
  reason: 'NOT_READY',
  enabled: false,
  exposureDue: false,
  configVersion: 0,
  fresh: false,
};
const ROUNDED =
  'has an integer that a JavaScript number cannot hold, so its value is rounded; use getBigInt, or exactJson in its details';
const UNUSABLE_ID =
  'an outcome id is not a string, a finite number or an object with a text form, so its outcome counts each time';
const DEFAULT_WITH_WARNING = -3;
/** The most evaluations between two checks of the event queue. */
const CHECK_INTERVAL_MAX = 64;

let compiled: WebAssembly.Module | undefined;

export class Core {
  readonly clock: Clock;
  readonly log: Log;
  readonly listeners = new Set<(reply: Reply) => void>();
  /** The reply that was announced last. */
  last: Reply;
  /** Called when events should be uploaded without waiting for a timer. */
  onFilling?: () => void;
  readonly #wasm: Exports;
  readonly #input: Input;
  readonly #checkInterval: number;
  #untilCheck = 0;
  /** The subject that the module has decoded. It keeps only one, so that none needs to be freed. */
  #keptSubject?: EncodedSubject;

  /** Throws a TypeError for invalid options. */
  constructor(
    { logger, stalePolicy, exposures, exposureCapacity }: Partial<CommonOptions>,
    clock: Clock,
    wasm?: object,
  ) {
    if (
      exposureCapacity !== undefined &&
      !(Number.isInteger(exposureCapacity) && exposureCapacity > 0)
    ) {
      throw new TypeError('exposureCapacity must be a positive integer');
    }
    this.clock = clock;
    this.log = new Log(logger ?? console);
    this.#wasm = new WebAssembly.Instance(wasm ?? (compiled ??= load()))
      .exports as unknown as Exports;
    this.#input = new Input(this.#wasm.memory, this.#wasm.input);
    this.#checkInterval = Math.min(
      Math.ceil((exposureCapacity ?? Infinity) / 16),
      CHECK_INTERVAL_MAX,
    );
    this.last = this.call({ op: 'new', stalePolicy, exposures, capacity: exposureCapacity });
  }

  /** Takes an object or its JSON. Throws a TypeError if the module rejects it. The caller must announce the reply. */
  call(message: object | string, payload: Uint8Array = new Uint8Array(0)): Reply {
    const json = encode(typeof message === 'string' ? message : JSON.stringify(message));
    this.#input.uses++;
    this.#input.raw(this.#input.raw(0, json), payload);
    this.#input.forget();
    const length = this.#wasm.call(
      json.length,
      payload.length,
      this.clock.now(),
      this.clock.unixMs,
    );
    const reply = JSON.parse(this.#text(length)) as Reply | { error: string; code: string | null };
    if ('error' in reply)
      throw Object.assign(new TypeError(reply.error), reply.code && { code: reply.code });
    return reply;
  }

  /** Tells the listeners, and logs the reply's warnings. Both can call the client again. */
  announce(reply: Reply): void {
    const before = this.last.status;
    const { failures, lastError, connected } = reply.status;
    this.last = reply;
    if (reply.closed) this.#untilCheck = 0;
    for (const listener of this.listeners) listener(reply);

    // A read that finds a value does not look for a warning, because that would slow every read.
    this.#logWarnings();
    if (reply.lossWarning) this.log.warn(reply.lossWarning);
    for (const command of reply.commands ?? []) {
      if (command.do === 'warn') this.log.warnUnlessRecent(command.message);
      else if (command.do === 'log') this.log.warn(command.message);
    }
    if (failures && failures !== before.failures)
      this.log.warnUnlessRecent(`reconnecting: ${lastError}`);
    if (connected || (reply.published && reply.status.fresh))
      this.log.forget(`reconnecting: ${lastError}`);
  }

  send(message: object | string, payload?: Uint8Array): Reply {
    const reply = this.call(message, payload);
    this.announce(reply);
    return reply;
  }

  /** Also logs the losses that have not been logged yet. */
  takeLost(): Flushed {
    return { lost: this.send({ op: 'takeLost' }).lost ?? 0 };
  }

  /** Ignores the rate limit. */
  logLosses(): Reply {
    return this.send({ op: 'logLosses' });
  }

  cache(): Uint8Array {
    return this.#output(this.#wasm.cache()).slice();
  }

  // Evaluations never throw. The module traps only if it runs out of memory, and then callers get their defaults.

  /** The result can take the place of the key and the attributes in an evaluation. */
  encodeSubject(key: unknown, attributes: unknown): EncodedSubject {
    const keyText = keyOf(key);
    try {
      const length = writeSubject(this.#input, this.log, '', keyText, attributes);
      return new EncodedSubject(keyText, this.#input.copy(length));
    } catch {
      return new EncodedSubject(keyText, new Uint8Array(0));
    }
  }

  /** A boolean, the JSON text of another value, or undefined for the caller's default. */
  evaluate(
    pin: number,
    flag: unknown,
    key: unknown,
    attributes: unknown,
    getter: Getter,
  ): boolean | string | undefined {
    try {
      const length = this.#write(flag, key, attributes);
      const result = this.#wasm.value(
        length,
        this.clock.atLatest(),
        this.clock.unixMs,
        pin,
        getter,
      );
      if (result === DEFAULT_WITH_WARNING) return void this.#logWarnings();
      const found = result < 0 ? result === -2 : result === 0 ? undefined : this.#text(result);
      if (--this.#untilCheck <= 0) this.#checkQueue();
      return found;
    } catch {
      return undefined;
    }
  }

  value(
    pin: number,
    flag: unknown,
    key: unknown,
    attributes: unknown,
    getter: Getter,
  ): JsonValue | undefined {
    const found = this.evaluate(pin, flag, key, attributes, getter);
    if (typeof found !== 'string') return found;
    if (isRounded(found)) this.log.warnOnceAbout('flag', keyOf(flag) ?? '', ROUNDED);
    return JSON.parse(found) as JsonValue;
  }

  integer(pin: number, flag: unknown, key: unknown, attributes: unknown): bigint | undefined {
    const found = this.evaluate(pin, flag, key, attributes, Getter.integer);
    return typeof found === 'string' ? integerOf(found) : undefined;
  }

  details(
    pin: number,
    flag: unknown,
    key: unknown,
    attributes: unknown,
    getter: Getter,
    record: boolean,
  ): Details {
    try {
      const length = this.#write(flag, key, attributes);
      const text = this.#text(
        this.#wasm.details(
          length,
          this.clock.now(),
          this.clock.unixMs,
          pin,
          getter,
          Number(record),
        ),
      );
      this.#logWarnings();
      if (--this.#untilCheck <= 0) this.#checkQueue();
      return this.#withValue(flag, JSON.parse(text) as RawDetails);
    } catch {
      return { ...FAILED };
    }
  }

  allFlags(pin: number, key: unknown, attributes: unknown): Record<string, Details> {
    try {
      const length = this.#write('', key, attributes);
      const text = this.#text(
        this.#wasm.all_flags(length, this.clock.now(), this.clock.unixMs, pin),
      );
      this.#logWarnings();
      const found = JSON.parse(text) as [string, RawDetails][];
      return Object.fromEntries(
        found.map(([flag, details]) => [flag, this.#withValue(flag, details)]),
      );
    } catch {
      return {};
    }
  }

  browserFlags(pin: number, key: unknown, attributes: unknown, application: unknown): string {
    try {
      const length = this.#write(application ?? '', key, attributes);
      const text = this.#text(
        this.#wasm.browser_flags(length, this.clock.now(), this.clock.unixMs, pin),
      );
      this.#logWarnings();
      return text;
    } catch {
      return 'null';
    }
  }

  track(metric: unknown, key: unknown, value: unknown, attributes: unknown, id: unknown): void {
    const idText = outcomeIdOf(id);
    if (idText === undefined) this.log.warnOnce(UNUSABLE_ID);
    const hasValue = Number(value !== undefined && value !== null);
    const number = numberOf(value);
    const length = writeSubject(this.#input, this.log, metric, key, attributes);
    this.#input.text(length, idText ?? '');
    this.#wasm.track(length, this.clock.now(), this.clock.unixMs, hasValue, number);
    this.#checkQueue();
  }

  /** Writes the input of an evaluation, and returns its length. */
  #write(flag: unknown, key: unknown, attributes: unknown): number {
    if (typeof key === 'string' || !EncodedSubject.is(key))
      return writeSubject(this.#input, this.log, flag, key, attributes);
    // This can run the application's code, so it comes before the first write.
    const flagText = keyOf(flag) ?? '';
    this.#input.uses++;
    if (key !== this.#keptSubject) {
      this.#wasm.keep_subject(this.#input.raw(0, key.bytes));
      this.#keptSubject = key;
    }
    return this.#input.text(0, flagText);
  }

  #withValue(flag: unknown, { json, ...details }: RawDetails): Details {
    if (json === undefined) return details;
    details.value = JSON.parse(json) as JsonValue;
    if (isRounded(json)) {
      details.exactJson = json;
      this.log.warnOnceAbout('flag', keyOf(flag) ?? '', ROUNDED);
    }
    return details;
  }

  #logWarnings(): void {
    for (let length = this.#wasm.warning(); length > 0; length = this.#wasm.warning())
      this.log.warn(this.#text(length));
  }

  #checkQueue(): void {
    // A closed client has no timer that would report a loss.
    this.#untilCheck = this.last.closed ? 1 : this.#checkInterval;
    // So every read of a closed client comes here, also one that found a stale value and left a warning.
    if (this.last.closed) this.#logWarnings();
    const result = this.#wasm.check_queue();
    if (result > 0) this.log.warn(this.#text(result));
    if (result !== 0) this.onFilling?.();
  }

  #output(length: number): Uint8Array {
    return new Uint8Array(this.#wasm.memory.buffer, this.#wasm.output() >>> 0, length);
  }

  #text(length: number): string {
    return decode(this.#output(length));
  }
}
