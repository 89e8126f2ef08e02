// Runs the core's commands in Node.js: requests, the timer, and the files for the cache and the token.

import { Cache } from './cache.js';
import type { Core, IoEvent, Reply } from './core.js';
import { Http } from './http.js';
import { crypto, os, path, timers } from './node.js';
import { bytesOf, connectionOptions } from './options.js';
import { systemRandom } from './random.js';
import { TokenFile } from './token.js';
import type { Options } from './types.js';

export class Connection {
  readonly #http: Http;
  readonly #cache?: Cache;
  readonly #tokenFile?: TokenFile;
  #timer?: NodeJS.Timeout;
  #isTickDue = false;
  #ended = false;

  /** Throws for invalid options, before anything is opened. */
  constructor(
    private readonly core: Core,
    urls: string | readonly string[],
    options: Options,
  ) {
    const { tokenFile, cacheFile, bootstrap, clientId, polling, onDemand, liveReview } = options;
    const fallbackUrls =
      typeof options.fallbackUrls === 'string'
        ? options.fallbackUrls.split(',')
        : options.fallbackUrls;
    const settings = {
      ...connectionOptions(urls, options),
      fallbackUrls,
      clientId,
      polling,
      onDemand,
      liveReview,
      seed: [...crypto.randomBytes(32)],
    };
    settings.service ??= programName();
    settings.host ??= os.hostname();
    if (tokenFile !== undefined && settings.token !== undefined) {
      core.log.warn('tokenFile is ignored, because token is set');
    } else if (tokenFile !== undefined) {
      this.#tokenFile = new TokenFile(tokenFile, core.log);
      settings.token = this.#tokenFile.token;
    }
    core.send({ op: 'connect', settings });
    this.#http = new Http(options, (event, payload) => this.tell(event, payload));

    if (cacheFile !== undefined)
      this.#cache = new Cache(cacheFile, (message) => core.log.warnUnlessRecent(message));
    this.#cache?.load((bytes) => core.send({ op: 'io', event: { kind: 'cache' } }, bytes));
    if (bootstrap !== undefined)
      core.send({ op: 'io', event: { kind: 'bootstrap' } }, bytesOf(bootstrap));
    core.onFilling = () => this.#tickSoon();
    this.tell({ kind: 'start' });
  }

  tell(event: IoEvent, payload?: Uint8Array): void {
    if (this.#ended) return;
    // The core must have a rotated token before it handles the rejection of the old one.
    const isRejected =
      event.kind === 'head'
        ? [401, 403].includes(event.status)
        : event.kind === 'tick' && this.core.last.status.tokenRejected;
    if (isRejected && this.#tokenFile?.reload())
      this.tell({ kind: 'token', token: this.#tokenFile.token });

    let reply: Reply;
    try {
      reply = this.core.call({ op: 'io', event, random: systemRandom(16) }, payload);
    } catch (error) {
      this.core.log.warn(`the client stopped: ${String(error)}`);
      return this.#stop();
    }
    timers.clearTimeout(this.#timer);
    const delay = Math.ceil((reply.wakeAt ?? 0) - this.core.clock.now());
    this.#timer = timers.setTimeout(() => this.#tickSoon(), Math.max(delay, 1)).unref();
    // Requests start asynchronously, so the application's callbacks run before a receipt is sent.
    for (const command of reply.commands ?? []) {
      if (command.do === 'send') this.#http.send(command);
      else if (command.do === 'abort') this.#http.abort(command.id);
      else if (command.do === 'save')
        void this.#save().then((done) => this.tell({ kind: 'saved', done }));
    }
    this.core.announce(reply);
  }

  /** Counts and logs the events that are left, and writes the cache. */
  async end(): Promise<void> {
    this.tell({ kind: 'abandon' });
    this.#stop();
    this.core.logLosses();
    await this.#save();
  }

  /** After a blocked event loop, the data that is waiting must be read before any deadline is checked. */
  #tickSoon(): void {
    if (this.#isTickDue) return;
    this.#isTickDue = true;
    timers.setImmediate(() => {
      this.#isTickDue = false;
      this.tell({ kind: 'tick' });
    });
  }

  async #save(): Promise<boolean> {
    return (await this.#cache?.save(() => this.core.cache())) ?? true;
  }

  #stop(): void {
    this.#ended = true;
    timers.clearTimeout(this.#timer);
    this.#http.close();
  }
}

/** The package that npm runs says more than a script called index.js. */
function programName(): string {
  return process.env.npm_package_name || path.parse(process.argv[1] ?? '').name || 'node';
}
