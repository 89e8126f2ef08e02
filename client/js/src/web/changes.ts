// Tells every tab of changes, with one stream for all of them: a browser allows only six connections of HTTP/1.1 to a node.
// The visible tabs queue for a lock, and the one that holds it streams and broadcasts.

import { backoffMs, LEFT, type Nodes } from './nodes.js';

/** A node sends something every five seconds. */
const SILENCE_MS = 8000;
/** Tabs poll while there is no stream, so a node at its connection limit need not be asked often. */
const RETRY_MAX_MS = 30_000;

/** A version that was announced; `alive` if there is no news; `ended` if changes may be missed. */
export type News = number | 'alive' | 'ended';

export class Changes {
  readonly #nodes: Nodes;
  readonly #onNews: (news: News) => void;
  #channel?: BroadcastChannel;
  #leading?: AbortController;

  constructor(nodes: Nodes, onNews: (news: News) => void) {
    this.#nodes = nodes;
    this.#onNews = onNews;
  }

  /** Listens to the other tabs. A visible tab also offers to stream for all. */
  join(isVisible: boolean): void {
    this.#channel ??= new BroadcastChannel(this.#nodes.name);
    this.#channel.onmessage = ({ data }: MessageEvent<News>) => this.#onNews(data);
    if (this.#leading || !isVisible) return;
    const { signal } = (this.#leading = new AbortController());
    const lead = () => this.#lead(signal);
    // Pages without TLS have no locks, so there each visible tab streams.
    const locks = navigator.locks as LockManager | undefined;
    void (locks?.request(this.#nodes.name, { signal }, lead) ?? lead()).catch(lead);
  }

  leave(): void {
    this.#leading?.abort();
    this.#leading = undefined;
  }

  /** A message or a lock would evict the page from the back/forward cache. */
  close(): void {
    this.leave();
    this.#channel?.close();
    this.#channel = undefined;
  }

  async #lead(left: AbortSignal): Promise<void> {
    for (let failures = 1; !left.aborted; failures++) {
      try {
        await this.#stream(left, () => (failures = 0));
      } catch {
        // Each tab reports the failure of its own next request.
      }
      if (left.aborted) return;
      await new Promise((resolve) => {
        setTimeout(resolve, backoffMs(failures, RETRY_MAX_MS));
        left.onabort = resolve;
      });
    }
  }

  async #stream(left: AbortSignal, onHealthy: () => void): Promise<void> {
    const stream = new AbortController();
    const timeOut = () => stream.abort();
    left.onabort = () => stream.abort(LEFT);
    let wasOpen = false;
    let timer = setTimeout(timeOut, SILENCE_MS);
    try {
      const { body } = await this.#nodes.fetch('ofrep/v1/stream', { signal: stream.signal });
      wasOpen = true;
      const reader = body!.pipeThrough(new TextDecoderStream()).getReader();
      for (let rest = ''; ;) {
        const { done, value } = await reader.read();
        if (done) return;
        clearTimeout(timer);
        timer = setTimeout(timeOut, SILENCE_MS);
        const events = (rest + value).split('\n\n');
        rest = events.pop()!;
        for (const event of events) {
          const version = /"etag":"(\d+)"/.exec(event)?.[1];
          // Only a fresh node sends the comment between events.
          if (!version) onHealthy();
          this.#tell(version ? Number(version) : 'alive');
        }
      }
    } finally {
      clearTimeout(timer);
      if (wasOpen && !left.aborted) this.#tell('ended');
    }
  }

  #tell(news: News): void {
    this.#channel?.postMessage(news);
    this.#onNews(news);
  }
}
