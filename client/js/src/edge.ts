import { BaseClient } from './base.js';
import { Clock } from './clock.js';
import { Core, type Reply } from './core.js';
import { Fetcher } from './fetch.js';
import { COMMON_OPTIONS, bytesOf, connectionOptions, reportUnknown } from './options.js';
import type { CommonOptions, Flushed } from './types.js';

export { Flags } from './flags.js';
export { SubjectFlags } from './subject-flags.js';
export type {
  Attributes,
  Change,
  Details,
  Flushed,
  JsonValue,
  OutcomeId,
  Status,
  SubjectKey,
} from './types.js';

export interface EdgeOptions extends CommonOptions {
  /** The compiled `WebAssembly.Module` of `pennon/pennon.wasm`, for a runtime that has its own way to import one. */
  wasm?: object;
  /** How long `refresh` waits for each URL. The default is 2,000. */
  pollTimeoutMs?: number;
}

const OPTIONS: (keyof EdgeOptions)[] = [...COMMON_OPTIONS, 'wasm', 'pollTimeoutMs'];

const POLL_TIMEOUT_MS = 2000;
const FLUSH_MS = 5000;
/** How often a call checks on a request that another call has started. */
const CHECK_MS = 10;
/** `refresh` waits for the core to change to another URL, but not for its backoff. */
const BACKOFF_WAIT_MAX_MS = 200;
/** After a failed refresh, others return at once for this long. It doubles with each failure. */
const PAUSE_MIN_MS = 1000;
const PAUSE_MAX_MS = 10_000;

/**
 * A client for edge runtimes and serverless functions. It needs only `fetch`, and does nothing between calls. Keep one in a module
 * variable. In each invocation, await `refresh` before evaluating, and call `flush` afterwards.
 */
export class EdgeClient extends BaseClient {
  readonly #core: Core;
  readonly #fetcher: Fetcher;
  readonly #pollTimeoutMs: number;
  readonly #connect: (seed: Uint8Array) => void;
  #isStarted = false;
  #hasFlushed = false;
  #pauseMs = 0;
  #pausedUntil = 0;

  /** Does no IO. Invalid options throw a TypeError. */
  constructor(urls: string | readonly string[], options: EdgeOptions) {
    const core = new Core(options, new Clock(performance), options.wasm);
    super(core);
    reportUnknown(options, OPTIONS, core.log);
    const { bootstrap, pollTimeoutMs = POLL_TIMEOUT_MS } = options;
    if (!(pollTimeoutMs > 0)) throw new TypeError('pollTimeoutMs must be positive');
    this.#core = core;
    this.#fetcher = new Fetcher(core);
    this.#pollTimeoutMs = pollTimeoutMs;
    this.#connect = (seed) => {
      const clientId =
        options.clientId ??
        `edge-${Array.from(seed.slice(0, 4), (byte) => byte.toString(16).padStart(2, '0')).join('')}`;
      core.send({
        op: 'connect',
        settings: {
          ...connectionOptions(urls, options),
          clientId,
          seed: [...seed],
          polling: 'only',
          edge: true,
          onDemand: true,
        },
      });
      if (bootstrap !== undefined)
        core.send({ op: 'io', event: { kind: 'bootstrap' } }, bytesOf(bootstrap));
    };
    // workerd has no random numbers outside a handler. This checks the options; `#start` connects again with a real seed.
    this.#connect(new Uint8Array(32));
  }

  /**
   * Polls if the snapshot is older than half the staleness bound, and tries each URL once. Resolves to whether results are fresh.
   * A failure is logged and does not reject.
   */
  async refresh(): Promise<boolean> {
    this.#start();
    const { clock } = this.#core;
    if (isRecent(this.#core.send({ op: 'status' })) || clock.now() < this.#pausedUntil)
      return this.#core.last.status.fresh;
    if (
      !this.#hasFlushed &&
      this.version !== null &&
      this.#core.last.status.exposures.recorded > 0
    ) {
      this.#core.log.warnOnce(
        'events are queued, and only flush() sends them; call it in every invocation',
      );
    }

    const { failures } = this.#core.last.status;
    await this.#poll();
    if (isRecent(this.#core.last)) {
      this.#pauseMs = 0;
    } else if (this.#core.last.status.failures !== failures && clock.now() >= this.#pausedUntil) {
      this.#pauseMs = Math.min(Math.max(2 * this.#pauseMs, PAUSE_MIN_MS), PAUSE_MAX_MS);
      this.#pausedUntil = clock.now() + this.#pauseMs;
    }
    return this.status().fresh;
  }

  /**
   * Sends the queued events, and returns how many were lost since the last flush. Await it, or pass it to `waitUntil`. It rejects after
   * the timeout, and the events wait for the next flush.
   */
  async flush(timeoutMs = FLUSH_MS): Promise<Flushed> {
    this.#start();
    this.#hasFlushed = true;
    const { clock } = this.#core;
    const deadline = clock.now() + timeoutMs;
    const { recorded } = this.status().exposures;
    this.#fetcher.expire();
    await this.#fetcher.step({ kind: 'flush' }, timeoutMs);
    while (this.#core.last.settled < recorded) {
      const leftMs = deadline - clock.now();
      if (!(leftMs > 0))
        throw new Error(
          `${recorded - this.#core.last.settled} events were not sent within ${timeoutMs} ms`,
        );
      this.#fetcher.expire();
      if (!(await this.#fetcher.step({ kind: 'upload' }, leftMs))) await sleep(CHECK_MS);
    }
    return this.#core.takeLost();
  }

  #start(): void {
    if (this.#isStarted) return;
    // If this throws, the next call must try again: the instance's id comes from the seed.
    const seed = crypto.getRandomValues(new Uint8Array(32));
    this.#isStarted = true;
    this.#connect(seed);
  }

  /** A poll that another call has started counts too. */
  async #poll(): Promise<void> {
    const { clock } = this.#core;
    const countTries = () => (this.#core.last.polls ?? 0) - this.#fetcher.expired;
    const triesMax = countTries() + (this.#core.last.endpoints ?? 1);
    for (;;) {
      this.#fetcher.expire();
      const hasAsked = await this.#fetcher.step({ kind: 'poll' }, this.#pollTimeoutMs);
      const isResting = (this.#core.last.pollAt ?? 0) > clock.now() + BACKOFF_WAIT_MAX_MS;
      if (isRecent(this.#core.last) || countTries() >= triesMax || isResting) return;
      if (!hasAsked) await sleep(CHECK_MS);
    }
  }
}

/** The other half of the bound is for the invocation. */
function isRecent({ status, boundMs }: Reply): boolean {
  return status.ageMs !== null && boundMs !== null && status.ageMs <= boundMs / 2;
}

function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}
