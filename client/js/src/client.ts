import { BaseClient, subscribe } from './base.js';
import { Clock, StoppedClock } from './clock.js';
import { Connection } from './connection.js';
import { Core, type Reply } from './core.js';
import { crypto, os, perfHooks, timers } from './node.js';
import { COMMON_OPTIONS, reportUnknown } from './options.js';
import type { Flushed, Options } from './types.js';

const WAIT_MS = 10_000;
/** How long uploads may make no progress, and how long they may take when a client closes or a process ends. */
const STALL_MS = 5000;
const CLOSE_MS = 60_000;
/** How long the last usage report may take. */
const GOODBYE_MS = 5000;
/** How long a client that starts from a cache waits for a node. */
const SETTLE_MS = 1000;

const OPTIONS: (keyof Options)[] = [
  ...COMMON_OPTIONS,
  'fallbackUrls',
  'tokenFile',
  'ca',
  'caFile',
  'proxy',
  'cacheFile',
  'polling',
  'onDemand',
  'liveReview',
  'connectTimeoutMs',
];

/**
 * Streams a snapshot and evaluates flags on it. Create one per process and share it. It does not keep the process alive,
 * and sends its remaining events and counts before a process ends by itself.
 */
export class Client extends BaseClient {
  /** The open clients, and how many events each had recorded at the last attempt to exit. */
  static readonly #open = new Map<Client, number>();
  static readonly #beforeExit = (): void => {
    for (const [client, before] of Client.#open) {
      const { recorded } = client.status().exposures;
      Client.#open.set(client, recorded);
      if (recorded > before) void client.#upload(STALL_MS, CLOSE_MS);
      void client.#leave();
    }
  };
  /** No IO is possible any more, as after `process.exit` or an uncaught exception. */
  static readonly #onExit = (): void => {
    for (const client of Client.#open.keys()) {
      const { status, settled } = client.#core.logLosses();
      const unsent = status.exposures.recorded - settled;
      if (unsent > 0)
        client.#core.log.warn(
          `${unsent} events were not sent before the process ended; await close() or flush() first`,
        );
    }
  };

  /** @internal */
  readonly environment: string;
  readonly #core: Core;
  readonly #connection?: Connection;
  readonly #isOnDemand: boolean;
  #closing?: Promise<void>;
  #isGoodbyeOverdue = false;

  /** Returns at once; evaluations give their defaults until a snapshot arrives. Invalid options throw a TypeError. */
  constructor(urls: string | readonly string[], options: Options);
  /** @internal A test client. */
  constructor(urls: null, options: Partial<Options>);
  constructor(urls: string | readonly string[] | null, options: Partial<Options> = {}) {
    const core = new Core(
      options,
      urls === null ? new StoppedClock(perfHooks.performance) : new Clock(perfHooks.performance),
    );
    super(core);
    this.#core = core;
    this.#isOnDemand = options.onDemand ?? false;
    this.environment = options.environment ?? 'test';
    reportUnknown(options, OPTIONS, core.log);
    if ((options.stalenessMaxMs ?? Infinity) < 4000) {
      core.log.warn(
        'stalenessMaxMs is below 4 s, but nodes send a heartbeat only every 2 s, so results can turn stale on a healthy ' +
          "cluster; lower the environment's staleness bound instead",
      );
    }
    if (urls === null) return;
    const clientId =
      options.clientId ??
      `${os.hostname().slice(0, 48)}-${process.pid}-${crypto.randomBytes(4).toString('hex')}`;
    this.#connection = new Connection(core, urls, { ...(options as Options), clientId });
    if (Client.#open.size === 0)
      process.on('beforeExit', Client.#beforeExit).on('exit', Client.#onExit);
    Client.#open.set(this, 0);
  }

  /** Creates a client and waits for its first snapshot. Rejects with the reason if there is none. */
  static async connect(urls: string | readonly string[], options: Options): Promise<Client> {
    const client = new Client(urls, options);
    try {
      await client.ready(options.connectTimeoutMs);
      return client;
    } catch (error) {
      await client.close();
      throw error;
    }
  }

  /** Connects with the `PENNON_*` variables. Options take precedence. */
  static async fromEnv(options: Partial<Options> = {}): Promise<Client> {
    const variable = (name: string) => process.env[`PENNON_${name}`]?.trim() || undefined;
    const [urls, environment] = [variable('URL'), options.environment ?? variable('ENV')];
    if (!urls || !environment) throw new TypeError(`PENNON_${urls ? 'ENV' : 'URL'} is not set`);
    const token =
      options.token ?? (options.tokenFile === undefined ? variable('TOKEN') : undefined);
    return Client.connect(urls, {
      ...options,
      environment,
      token,
      tokenFile: options.tokenFile ?? (token === undefined ? variable('TOKEN_FILE') : undefined),
      caFile: options.caFile ?? variable('CA_FILE'),
      fallbackUrls: options.fallbackUrls ?? variable('FALLBACK_URL'),
      proxy: options.proxy ?? variable('PROXY'),
      onDemand: options.onDemand ?? /^(1|true)$/i.test(variable('ON_DEMAND') ?? ''),
      liveReview: options.liveReview ?? !/^(0|false)$/i.test(variable('LIVE_REVIEW') ?? ''),
    });
  }

  /** Waits for the first snapshot, and briefly for a node if that came from the cache. */
  async ready(timeoutMs = WAIT_MS): Promise<void> {
    const isRestored = this.version !== null;
    // One of several URLs could be wrong, so each gets a try.
    const isRefused = ({ httpStatus, status, endpoints = 0 }: Reply) =>
      [401, 403, 404].includes(httpStatus ?? 0) && (status.failures ?? 0) >= endpoints;
    await this.#until((reply) => reply.status.version !== null || isRefused(reply), timeoutMs);
    if (this.version === null) {
      throw new Error(
        `cannot get flags from Pennon: ${this.#core.last.status.lastError ?? `no response within ${timeoutMs} ms`}`,
      );
    }
    if (isRestored)
      await this.#until(
        ({ status }) => status.fresh || status.failures !== 0,
        Math.min(timeoutMs, SETTLE_MS),
      );
  }

  /** Waits until this version or a later one is applied. */
  async waitFor(version: number, timeoutMs = WAIT_MS): Promise<void> {
    if (
      await this.#until(
        ({ status }) => status.version !== null && status.version >= version,
        timeoutMs,
      )
    )
      return;
    throw new Error(
      `version ${version} did not arrive within ${timeoutMs} ms; the client has ${this.version}`,
    );
  }

  async waitUntilFresh(timeoutMs = WAIT_MS): Promise<void> {
    this.status();
    if (await this.#until(({ status }) => status.fresh, timeoutMs)) return;
    throw new Error(
      `no fresh snapshot within ${timeoutMs} ms: ${this.#core.last.status.lastError ?? 'no response'}`,
    );
  }

  /**
   * Waits until the queued events are sent, and returns how many were lost since the last flush. Rejects after the timeout or,
   * without one, after five seconds without progress. With `onDemand` it also sends the counts; a failed report is no error.
   */
  async flush(timeoutMs?: number): Promise<Flushed> {
    const [unsent] = await Promise.all([
      this.#upload(timeoutMs ?? STALL_MS, timeoutMs ?? Infinity),
      this.#flushCounts(timeoutMs ?? STALL_MS),
    ]);
    if (unsent > 0)
      throw new Error(`${unsent} events were not sent within ${timeoutMs ?? STALL_MS} ms`);
    return this.#core.takeLost();
  }

  /** Disconnects, sends the remaining events and counts, and writes the cache. The first stale read after that logs a warning. */
  close(): Promise<void> {
    return (this.#closing ??= this.#close());
  }

  async #close(): Promise<void> {
    if (!this.#connection) return;
    this.#connection.tell({ kind: 'close' });
    const unsent = await this.#upload(STALL_MS, CLOSE_MS);
    if (unsent === 0) await this.#until(({ idle }) => idle === true, STALL_MS);
    Client.#open.delete(this);
    if (Client.#open.size === 0)
      process.off('beforeExit', Client.#beforeExit).off('exit', Client.#onExit);
    await this.#connection.end();
  }

  /** Says goodbye, and keeps the process alive for that. Once it is said, this does nothing. */
  async #leave(): Promise<void> {
    if (this.#isGoodbyeOverdue) return;
    this.#connection?.tell({ kind: 'leave' });
    this.#isGoodbyeOverdue = !(await this.#until(({ reporting }) => !reporting, GOODBYE_MS));
  }

  /** @internal Sends a message that causes no IO. */
  protected send(message: object | string, payload?: Uint8Array): Reply {
    return this.#core.send(message, payload);
  }

  /** @internal */
  get lastReply(): Reply {
    return this.#core.last;
  }

  /** @internal Calls back whenever the status may have changed. */
  onReply(callback: (reply: Reply) => void): () => void {
    return subscribe(this.#core.listeners, callback);
  }

  /** Sends the events that are queued now, and returns how many of them are left. */
  async #upload(stallMs: number, totalMs: number): Promise<number> {
    this.#connection?.tell({ kind: 'flush' });
    const { recorded } = this.status().exposures;
    const deadline = this.#core.clock.now() + totalMs;
    while (this.#connection && this.#core.last.settled < recorded) {
      const before = this.#core.last.settled;
      const waitMs = Math.min(stallMs, deadline - this.#core.clock.now());
      if (waitMs <= 0 || !(await this.#until(({ settled }) => settled > before, waitMs)))
        return recorded - this.#core.last.settled;
    }
    return 0;
  }

  async #flushCounts(timeoutMs: number): Promise<void> {
    if (!this.#isOnDemand || this.#closing) return;
    const deadline = this.#core.clock.now() + timeoutMs;
    // Queuing behind a report in flight would let concurrent flushes keep `reporting` true forever.
    await this.#until(({ reporting }) => !reporting, timeoutMs);
    this.#connection?.tell({ kind: 'report' });
    await this.#until(
      ({ reporting }) => !reporting,
      Math.max(0, deadline - this.#core.clock.now()),
    );
  }

  /** Resolves to false after the timeout, whose timer keeps the process alive meanwhile. */
  #until(condition: (reply: Reply) => boolean, timeoutMs: number): Promise<boolean> {
    return new Promise((resolve) => {
      const end = (isMet: boolean) => {
        timers.clearTimeout(timer);
        this.#core.listeners.delete(check);
        resolve(isMet);
      };
      const check = () => {
        if (condition(this.#core.last)) end(true);
      };
      const timer = timers.setTimeout(end, Math.min(timeoutMs, 2 ** 31 - 1), false);
      this.#core.listeners.add(check);
      check();
    });
  }
}
