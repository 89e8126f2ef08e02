// Requests to the nodes of one environment.

type Init = RequestInit & { headers?: Record<string, string> };

/** The reason of an abort that is no fault of the node. */
export const LEFT = 'left';

export class Nodes {
  /** Tabs with the same name share a stream. */
  readonly name: string;
  /** The environment and the token, as they appear in the keys of unsent events. */
  readonly #scope: string;
  readonly #bases: string[];
  readonly #headers: Record<string, string>;
  #current = 0;

  constructor(urls: string | readonly string[], environment: string, token?: string) {
    this.#bases = [urls]
      .flat()
      .map(
        (url) => `${url.replace(/\/+$/, '')}/v1/environments/${encodeURIComponent(environment)}/`,
      );
    // `pennon-usage` says that reads are reported, so a bulk evaluation makes no flag look used.
    this.#headers = {
      'content-type': 'application/json',
      'pennon-usage': '2',
      ...(token && { authorization: `Bearer ${token}` }),
    };
    this.name = `pennon:${this.#bases[0]}:${token?.slice(-8) ?? ''}`;
    this.#scope = `/${environment}/:${token?.slice(-8) ?? ''}:`;
  }

  /** Whether a storage key is of this cluster and environment: it has one of the URLs, or the token. */
  owns(key: string): boolean {
    return (
      key.startsWith('pennon:') && [...this.#bases, this.#scope].some((part) => key.includes(part))
    );
  }

  get count(): number {
    return this.#bases.length;
  }

  /** Rejects unless the status is 200 or 304. After a failure, the next request goes to the next node. */
  async fetch(path: string, { headers, ...init }: Init): Promise<Response> {
    const node = this.#current;
    try {
      // With `cache: 'no-store'`, Chromium would send a preflight for each request, and a timeout does not cancel one.
      const response = await fetch(this.#bases[node] + path, {
        ...init,
        headers: { ...this.#headers, ...headers },
      });
      if (response.ok || response.status === 304) return response;
      const problem = (await response.json().catch(() => ({}))) as { detail?: string };
      throw new HttpError(response.status, problem.detail);
    } catch (error) {
      if (node === this.#current && init.signal?.reason !== LEFT) this.skip();
      // A browser hides why a request failed.
      if (error instanceof TypeError)
        throw new Error(
          `${this.#bases[node]} is unreachable, or lacks --cors-origin ${globalThis.origin ?? ''}`,
          { cause: error },
        );
      throw error;
    }
  }

  /** The body is undefined after a 304. React Native has no `AbortSignal.timeout`. */
  async post<T>(
    path: string,
    timeoutMs: number,
    init: Init,
  ): Promise<{ headers: Headers; body?: T }> {
    const request = new AbortController();
    const timer = setTimeout(() => request.abort(new Error('timed out')), timeoutMs);
    try {
      const response = await this.fetch(path, { ...init, method: 'POST', signal: request.signal });
      return {
        headers: response.headers,
        body: response.ok ? ((await response.json()) as T) : undefined,
      };
    } finally {
      clearTimeout(timer);
    }
  }

  skip(): void {
    this.#current = (this.#current + 1) % this.#bases.length;
  }
}

export class HttpError extends Error {
  constructor(
    readonly status: number,
    detail = 'no details',
  ) {
    super(`status ${status}: ${detail}`);
  }
}

/** The pause after so many failures in a row: from about a quarter of a second up to `maxMs`. */
export function backoffMs(failures: number, maxMs = 5000): number {
  return Math.min(200 * 2 ** failures, maxMs) * (0.5 + Math.random() / 2);
}

export function warn(message: string): void {
  console.warn(`pennon: ${message}`);
}
