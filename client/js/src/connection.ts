// Runs the core's commands: requests, the timer, the cache file and warnings.

import { Cache } from './cache.js';
import type { Core, IoEvent, Reply } from './core.js';
import { Http } from './http.js';
import type { Options } from './types.js';

export class Connection {
  readonly #http: Http;
  readonly #cache?: Cache;
  readonly #logged = new Set<string>();
  #failures = 0;
  #timer?: NodeJS.Timeout;
  #ended = false;

  constructor(
    private readonly core: Core,
    private readonly options: Options,
    private readonly onReply: (reply: Reply) => void,
  ) {
    this.#http = new Http(options, (event, payload) => this.tell(event, payload));
    if (options.cacheFile !== undefined) this.#cache = new Cache(options.cacheFile, (message) => this.#warn(message));
  }

  /** Throws for invalid bootstrap bytes, before anything is opened. */
  start(): void {
    const restore = (kind: 'cache' | 'bootstrap', bytes: Buffer) => this.onReply(this.core.call({ op: 'io', event: { kind } }, bytes));
    this.#cache?.load((bytes) => restore('cache', bytes));
    if (this.options.bootstrap !== undefined) restore('bootstrap', Buffer.from(this.options.bootstrap));
    this.tell({ kind: 'start' });
  }

  tell(event: IoEvent, payload?: Uint8Array): void {
    if (this.#ended) return;
    let reply: Reply;
    try {
      reply = this.core.call({ op: 'io', event }, payload);
    } catch (error) {
      this.#warn(`the client stopped: ${String(error)}`);
      return this.#stop();
    }
    clearTimeout(this.#timer);
    const delay = Math.ceil((reply.wakeAt ?? 0) - this.core.clock.now());
    // After a blocked event loop, the data that is waiting must be read before any deadline is checked.
    this.#timer = setTimeout(() => setImmediate(() => this.tell({ kind: 'tick' })), Math.max(delay, 1)).unref();
    // Requests start asynchronously, so the callbacks below run before a receipt is sent.
    for (const command of reply.commands ?? []) {
      if (command.do === 'send') this.#http.send(command);
      else if (command.do === 'abort') this.#http.abort(command.id);
      else if (command.do === 'warn') this.#warn(command.message);
      else void this.save().then((done) => this.tell({ kind: 'saved', done }));
    }
    const { failures = 0, lastError, connected } = reply.status;
    if (failures !== this.#failures) {
      this.#failures = failures;
      this.#warn(`reconnecting: ${lastError}`);
    }
    if (connected) this.#logged.delete(`reconnecting: ${lastError}`);
    this.onReply(reply);
  }

  async save(): Promise<boolean> {
    return (await this.#cache?.save(() => this.core.cache())) ?? true;
  }

  async end(): Promise<void> {
    this.#stop();
    await this.save();
  }

  #stop(): void {
    this.#ended = true;
    clearTimeout(this.#timer);
    this.#http.close();
  }

  /** Logs a message that repeats only once. */
  #warn(message: string): void {
    if (this.#logged.has(message)) return;
    if (this.#logged.size > 256) this.#logged.clear();
    this.#logged.add(message);
    (this.options.logger ?? console).warn(`pennon: ${message}`);
  }
}
