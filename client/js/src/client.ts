import { randomBytes } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { hostname } from 'node:os';
import { Connection } from './connection.js';
import { Core, type Reply } from './core.js';
import { Flags } from './flags.js';
import type { Change, Options, Status } from './types.js';

const WAIT_MS = 10_000;
const FLUSH_MS = 5000;
/** How long a client that starts from a cache waits for a node. */
const SETTLE_MS = 1000;

/**
 * Streams a snapshot and evaluates flags on it. Create one per process and share it. It does not keep the process alive,
 * and sends its remaining events before a process ends by itself.
 */
export class Client extends Flags {
  /** The open clients, and how many events each had recorded at the last attempt to exit. */
  static readonly #open = new Map<Client, number>();
  static readonly #beforeExit = (): void => {
    for (const [client, before] of Client.#open) {
      const { recorded } = client.status().exposures;
      Client.#open.set(client, recorded);
      if (recorded > before) client.flush().catch((error: Error) => client.#logger.warn(`pennon: ${error.message}`));
    }
  };

  readonly #core: Core;
  readonly #connection?: Connection;
  readonly #logger: NonNullable<Options['logger']>;
  readonly #endpoints: number;
  readonly #waiters = new Set<() => void>();
  readonly #onChange = new Set<(change: Change) => unknown>();
  readonly #onFreshness = new Set<(fresh: boolean) => unknown>();
  readonly #pins = new FinalizationRegistry<number>((pin) => this.send({ op: 'unpin', pin }));
  #pinned?: Flags;
  #lastPin = 0;
  #last: Reply;
  #closing?: Promise<void>;

  /** Returns at once; evaluations give their defaults until a snapshot arrives. Invalid options throw a TypeError. */
  constructor(urls: string | readonly string[], options: Options);
  /** @internal A test client. */
  constructor(urls: null, options: Partial<Options>);
  constructor(urls: string | readonly string[] | null, options: Partial<Options> = {}) {
    const core = new Core();
    super(core, 0);
    const list = typeof urls === 'string' ? urls.split(',') : urls;
    const { environment, application, stalenessMaxMs, stalePolicy, polling, exposures } = options;
    if (list === undefined) throw new TypeError('no endpoint is configured');
    if (stalenessMaxMs !== undefined && !(stalenessMaxMs >= 0)) throw new TypeError('stalenessMaxMs must not be negative');
    const connection = list && {
      urls: list, environment, application, stalenessMaxMs, polling,
      token: options.token?.trim(),
      clientId: options.clientId ?? `${hostname().slice(0, 48)}-${process.pid}-${randomBytes(4).toString('hex')}`,
      seed: [...randomBytes(32)],
    };
    this.#core = core;
    this.#logger = options.logger ?? console;
    this.#endpoints = list?.length ?? 0;
    this.#last = core.call({ op: 'new', stalePolicy, exposures, connection });
    if (list === null) return;
    this.#connection = new Connection(core, options as Options, (reply) => this.#receive(reply));
    this.#connection.start();
    if (Client.#open.size === 0) process.on('beforeExit', Client.#beforeExit);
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
    const file = (path?: string) => {
      const bytes = path === undefined ? undefined : readFileSync(path);
      return bytes?.toString(bytes[0] === 0xff ? 'utf16le' : 'utf8');
    };
    const [urls, environment] = [variable('URL'), options.environment ?? variable('ENV')];
    if (!urls || !environment) throw new TypeError(`PENNON_${urls ? 'ENV' : 'URL'} is not set`);
    return Client.connect(urls, {
      ...options, environment,
      token: options.token ?? variable('TOKEN') ?? file(variable('TOKEN_FILE')),
      ca: options.ca ?? file(variable('CA_FILE')),
      proxy: options.proxy ?? variable('PROXY'),
    });
  }

  /** The version of the snapshot; null before the first one. */
  get version(): number | null {
    return this.#last.status.version;
  }

  /** Waits for the first snapshot, and briefly for a node if that came from the cache. */
  async ready(timeoutMs = WAIT_MS): Promise<void> {
    // One of several URLs could be wrong, so each gets a try.
    const isRefused = ({ httpStatus, status }: Reply) => [401, 403, 404].includes(httpStatus ?? 0) && (status.failures ?? 0) >= this.#endpoints;
    await this.#until((reply) => reply.status.version !== null || isRefused(reply), timeoutMs);
    if (this.version === null) {
      throw new Error(`cannot get flags from Pennon: ${this.#last.status.lastError ?? `no response within ${timeoutMs} ms`}`);
    }
    await this.#until(({ status }) => status.fresh || status.failures !== 0, Math.min(timeoutMs, SETTLE_MS));
  }

  /** Waits until this version or a later one is applied. */
  async waitFor(version: number, timeoutMs = WAIT_MS): Promise<void> {
    if (await this.#until(({ status }) => status.version !== null && status.version >= version, timeoutMs)) return;
    throw new Error(`version ${version} did not arrive within ${timeoutMs} ms; the client has ${this.version}`);
  }

  async waitUntilFresh(timeoutMs = WAIT_MS): Promise<void> {
    this.status();
    if (await this.#until(({ status }) => status.fresh, timeoutMs)) return;
    throw new Error(`no fresh snapshot within ${timeoutMs} ms: ${this.#last.status.lastError ?? 'no response'}`);
  }

  /** The current snapshot, so that one request sees one version. The garbage collector releases it. */
  pin(): Flags {
    if (!this.#pinned) {
      const pin = ++this.#lastPin;
      this.#pinned = new Flags(this.#core, pin);
      this.#pins.register(this.#pinned, pin);
      const pinned = this.#pinned;
      this.send({ op: 'pin', pin });
      return pinned;
    }
    return this.#pinned;
  }

  /** Queues an outcome for experiments. An invalid one counts as dropped. */
  track(metric: string, subjectKey: string, value?: number): void {
    this.#core.track(metric, subjectKey, value);
  }

  /** Calls back after a change, before its receipt is sent. Returns a function that unsubscribes. */
  onChange(callback: (change: Change) => unknown): () => void {
    return subscribe(this.#onChange, callback);
  }

  /** Calls back when the snapshot becomes fresh (true) or stale (false). */
  onFreshness(callback: (fresh: boolean) => unknown): () => void {
    return subscribe(this.#onFreshness, callback);
  }

  status(): Status {
    return this.send({ op: 'status' }).status;
  }

  /** Waits until the queued events are sent. */
  async flush(timeoutMs = FLUSH_MS): Promise<void> {
    if (!this.#connection) return;
    this.#connection.tell({ kind: 'flush' });
    const { recorded } = this.status().exposures;
    if (await this.#until(({ settled }) => settled >= recorded, timeoutMs)) return;
    throw new Error(`${recorded - this.#last.settled} events were not sent within ${timeoutMs} ms`);
  }

  /** Disconnects, sends the remaining events and writes the cache. */
  close(): Promise<void> {
    return (this.#closing ??= this.#close());
  }

  async #close(): Promise<void> {
    if (!this.#connection) return;
    Client.#open.delete(this);
    if (Client.#open.size === 0) process.off('beforeExit', Client.#beforeExit);
    this.#connection.tell({ kind: 'close' });
    await this.#until(({ idle }) => idle === true, FLUSH_MS);
    await this.#connection.end();
  }

  /** @internal Sends a message that causes no IO. */
  protected send(message: object): Reply {
    const reply = this.#core.call(message);
    this.#receive(reply);
    return reply;
  }

  #receive(reply: Reply): void {
    const wasFresh = this.#last.status.fresh;
    this.#last = reply;
    if (reply.published) this.#pinned = undefined;
    if (reply.status.fresh !== wasFresh) this.#notify(this.#onFreshness, reply.status.fresh);
    if (reply.change) this.#notify(this.#onChange, reply.change);
    for (const waiter of this.#waiters) waiter();
  }

  #notify<T>(callbacks: Set<(event: T) => unknown>, event: T): void {
    for (const callback of [...callbacks]) {
      // Catches both a throw and a rejection.
      new Promise((resolve) => resolve(callback(event))).catch((error) => this.#logger.warn(`pennon: a callback threw: ${String(error)}`));
    }
  }

  /** Resolves to false after the timeout, whose timer keeps the process alive meanwhile. */
  #until(condition: (reply: Reply) => boolean, timeoutMs: number): Promise<boolean> {
    return new Promise((resolve) => {
      const end = (isMet: boolean) => {
        clearTimeout(timer);
        this.#waiters.delete(check);
        resolve(isMet);
      };
      const check = () => {
        if (condition(this.#last)) end(true);
      };
      const timer = setTimeout(end, Math.min(timeoutMs, 2 ** 31 - 1), false);
      this.#waiters.add(check);
      check();
    });
  }
}

function subscribe<T>(callbacks: Set<(event: T) => unknown>, callback: (event: T) => unknown): () => void {
  const own = (event: T) => callback(event);
  callbacks.add(own);
  return () => void callbacks.delete(own);
}
