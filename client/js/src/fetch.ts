// Performs the core's HTTP requests with `fetch`.
//
// An edge runtime cancels the IO and timers of an invocation that has ended, and their promises never settle. So a request is awaited only
// by the call that started it, and any later call can expire it.

import type { Core, IoEvent, Request } from './core.js';

/** How long after its timeout a request counts as cancelled. */
const GRACE_MS = 100;

interface Running {
  controller: AbortController;
  deadline: number;
}

export class Fetcher {
  /** How many requests were cancelled or frozen. They say nothing about the node. */
  expired = 0;
  readonly #running = new Map<number, Running>();

  constructor(private readonly core: Core) {}

  /** Tells the core, and waits for the requests that it starts. Returns whether there were any. */
  async step(event: IoEvent, timeoutMs: number): Promise<boolean> {
    const requests = this.#tell(event);
    await Promise.all(requests.map((request) => this.#perform(request, timeoutMs)));
    return requests.length > 0;
  }

  /** Fails the requests whose timers were cancelled or frozen. */
  expire(): void {
    for (const [id, { deadline }] of this.#running) {
      if (this.core.clock.now() <= deadline) continue;
      this.expired++;
      this.#fail(id, 'the request was cancelled or frozen');
    }
  }

  #tell(event: IoEvent, payload?: Uint8Array): Request[] {
    const random = [...crypto.getRandomValues(new Uint8Array(16))];
    const reply = this.core.send({ op: 'io', event, random }, payload);
    const commands = reply.commands ?? [];
    for (const command of commands) {
      if (command.do === 'abort') this.#abort(command.id);
    }
    return commands.filter((command) => command.do === 'send');
  }

  async #perform(
    { id, host, port, secure, method, path, headers, body }: Request,
    timeoutMs: number,
  ): Promise<void> {
    const controller = new AbortController();
    this.#running.set(id, { controller, deadline: this.core.clock.now() + timeoutMs + GRACE_MS });
    const timer = setTimeout(
      () => this.#fail(id, 'no response in time'),
      Math.min(timeoutMs, 2 ** 31 - 1),
    );
    const url = `${secure ? 'https' : 'http'}://${host.includes(':') ? `[${host}]` : host}:${port}${path}`;
    try {
      // Ages count from before the request is written.
      this.#tell({ kind: 'requested', id });
      // A cached response would pass for fresh, and a redirect would take the token elsewhere.
      const response = await fetch(url, {
        method,
        headers,
        body: body || undefined,
        signal: controller.signal,
        cache: 'no-store',
        redirect: 'manual',
      });
      this.#tell({
        kind: 'head',
        id,
        status: response.status,
        headers: [...response.headers].flat(),
      });
      const reader = response.body?.getReader();
      // The core aborts a body that is too long.
      while (reader && this.#running.has(id)) {
        const { done, value } = await reader.read();
        if (done) break;
        this.#tell({ kind: 'data', id }, value);
      }
      if (this.#running.delete(id)) this.#tell({ kind: 'end', id });
    } catch (error) {
      const { message, cause } = error as Error & { cause?: Error };
      this.#fail(id, `the request failed: ${cause?.message || message}`);
    } finally {
      clearTimeout(timer);
    }
  }

  #fail(id: number, message: string): void {
    if (this.#abort(id)) this.#tell({ kind: 'failed', id, message });
  }

  #abort(id: number): boolean {
    const running = this.#running.get(id);
    this.#running.delete(id);
    try {
      running?.controller.abort();
    } catch {
      // workerd refuses if another invocation made the request. Its response is ignored.
    }
    return running !== undefined;
  }
}
