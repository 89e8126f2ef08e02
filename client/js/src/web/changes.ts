// Tells every tab of changes, with one stream for all of them: a browser allows only six connections of HTTP/1.1 to a node.
// The visible tabs queue for a lock, and the one that holds it streams and broadcasts.

import { backoffMs, type Nodes } from './nodes.js';

/** A node sends something every five seconds. */
const SILENCE_MS = 8000;

/** A version that was announced; `alive` if there is no news; `ended` if changes may be missed. */
export type News = number | 'alive' | 'ended';

export class Changes {
  readonly #channel: BroadcastChannel;
  #leading?: AbortController;

  constructor(private readonly nodes: Nodes, private readonly onNews: (news: News) => void) {
    this.#channel = new BroadcastChannel(nodes.name);
    this.#channel.onmessage = ({ data }: MessageEvent<News>) => onNews(data);
  }

  /** Offers to stream for all tabs. */
  join(): void {
    if (this.#leading) return;
    const { signal } = (this.#leading = new AbortController());
    const lead = () => this.#lead(signal);
    // Pages without TLS have no locks, so there each visible tab streams.
    const locks = navigator.locks as LockManager | undefined;
    void (locks?.request(this.nodes.name, { signal }, lead) ?? lead()).catch(lead);
  }

  leave(): void {
    this.#leading?.abort();
    this.#leading = undefined;
  }

  close(): void {
    this.leave();
    this.#channel.close();
  }

  async #lead(left: AbortSignal): Promise<void> {
    for (let failures = 1; !left.aborted; failures++) {
      try {
        await this.#stream(left, () => (failures = 0));
      } catch {
        // Each tab reports the failure of its own next request.
      }
      if (left.aborted) return;
      this.#tell('ended');
      await new Promise((resolve) => setTimeout(resolve, backoffMs(failures)));
    }
  }

  async #stream(left: AbortSignal, onHealthy: () => void): Promise<void> {
    const stream = new AbortController();
    const abort = () => stream.abort();
    const timeOut = () => stream.abort(new DOMException('the stream is silent', 'TimeoutError'));
    left.addEventListener('abort', abort);
    let timer = setTimeout(timeOut, SILENCE_MS);
    try {
      const { body } = await this.nodes.fetch('ofrep/v1/stream', { signal: stream.signal });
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
      left.removeEventListener('abort', abort);
    }
  }

  #tell(news: News): void {
    this.#channel.postMessage(news);
    this.onNews(news);
  }
}
