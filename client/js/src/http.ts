// Performs the core's HTTP requests and reports each step. Deadlines are the core's. No socket keeps the process alive.

import type { ClientRequest, RequestOptions } from 'node:http';
import type { Socket } from 'node:net';
import type { IoEvent, Request } from './core.js';
import { http, net, path as paths, timers, tls } from './node.js';
import { readText } from './token.js';
import type { Options } from './types.js';

type Opened = (error: Error | null, socket?: Socket) => void;
type Opening = RequestOptions & { open: (done: Opened) => void };

/** Keeps connections between requests. Each request says how to open one. */
class Pool extends http.Agent {
  override createConnection(
    options: RequestOptions,
    done?: (error: Error | null, socket: Socket) => void,
  ): undefined {
    (options as Opening).open(done as Opened);
  }
}

export class Http {
  // Shorter than the time for which a node keeps an idle connection.
  readonly #pools = [false, true].map(() => new Pool({ keepAlive: true, timeout: 5000 }));
  readonly #single = new Pool();
  readonly #aborts = new Map<number, () => void>();
  readonly #proxy?: URL;
  readonly #caFile?: string;
  #ca?: Buffer;

  constructor(
    options: Options,
    private readonly tell: (event: IoEvent, payload?: Uint8Array) => void,
  ) {
    if (options.proxy !== undefined) {
      this.#proxy = URL.canParse(options.proxy) ? new URL(options.proxy) : undefined;
      if (this.#proxy?.protocol !== 'http:')
        throw new TypeError('invalid proxy URL: expected http://[user:password@]host[:port]');
    }
    if (options.ca !== undefined) {
      this.#ca = Buffer.from(options.ca);
      if (!this.#ca.includes('-----BEGIN'))
        throw new TypeError('invalid root certificate: ca must be PEM text, not a file name');
    } else if (options.caFile !== undefined) {
      this.#caFile = paths.resolve(options.caFile);
      this.#ca = readCaFile(this.#caFile);
    }
  }

  send(wanted: Request): void {
    const { id, host, port, method, path } = wanted;
    const opening = new Set<Socket | ClientRequest>();
    const end = (event: IoEvent): void => {
      if (this.#aborts.delete(id)) this.tell(event);
    };
    const fail = (what: string) => (error: NodeJS.ErrnoException) => {
      end({ kind: 'failed', id, message: `${what}: ${error.message.trim() || error.code}` });
    };
    const options: Opening = {
      host,
      port,
      method,
      path,
      agent: wanted.pooled ? this.#pools[Number(wanted.secure)] : this.#single,
      headers: wanted.headers,
      open: (done) => {
        this.#open(wanted, opening).then(
          (socket) => done(null, socket),
          (error: Error) => {
            fail('cannot connect')(error);
            done(error);
          },
        );
      },
    };
    let outgoing: ClientRequest;
    try {
      outgoing = http.request(options);
    } catch (error) {
      // Such as a header that Node.js refuses to send.
      return void timers.setImmediate(() =>
        this.tell({ kind: 'failed', id, message: `invalid request: ${(error as Error).message}` }),
      );
    }
    this.#aborts.set(id, () => [outgoing, ...opening].forEach((part) => part.destroy()));
    outgoing.on('error', fail('the connection failed'));
    outgoing.on('socket', (socket) => {
      socket.unref();
      // Ages count from before the request is written.
      this.tell({ kind: 'requested', id });
      outgoing.end(wanted.body);
    });
    outgoing.on('response', (response) => {
      response.on('error', fail('the response was cut off'));
      response.on('data', (bytes: Buffer) => this.tell({ kind: 'data', id }, bytes));
      response.on('end', () => end({ kind: 'end', id }));
      this.tell({
        kind: 'head',
        id,
        status: response.statusCode ?? 0,
        headers: response.rawHeaders,
      });
    });
  }

  abort(id: number): void {
    const abort = this.#aborts.get(id);
    this.#aborts.delete(id);
    abort?.();
  }

  close(): void {
    for (const id of this.#aborts.keys()) this.abort(id);
    for (const pool of this.#pools) pool.destroy();
  }

  /** Adds what it opens to `parts`, so that an abort can close it. */
  async #open(
    { id, host, port, secure }: Request,
    parts: Set<Socket | ClientRequest>,
  ): Promise<Socket> {
    const ready = (socket: Socket, event: string) =>
      new Promise<Socket>((resolve, reject) => {
        parts.add(socket.unref());
        socket
          .once(event, () => resolve(socket))
          .on('error', reject)
          .once('close', () => reject(new Error('the connection closed')));
      });
    const proxy = this.#proxy;
    const first = proxy
      ? { host: proxy.hostname.replace(/^\[|\]$/g, ''), port: Number(proxy.port || 80) }
      : { host, port };
    let socket: Socket;
    try {
      socket = await ready(net.connect({ ...first, noDelay: true }), 'connect');
      if (proxy)
        await tunnel(socket, proxy, `${net.isIP(host) === 6 ? `[${host}]` : host}:${port}`);
    } catch (error) {
      throw proxy
        ? new Error(`proxy ${proxy.origin}: ${(error as Error).message}`, { cause: error })
        : error;
    }
    this.tell({ kind: 'reached', id });
    if (!secure) return socket;
    try {
      return await ready(
        tls.connect({ socket, host, servername: net.isIP(host) ? undefined : host, ca: this.#ca }),
        'secureConnect',
      );
    } catch (error) {
      this.#reloadCa(error as Error);
      throw error;
    }
  }

  /** If the file is unreadable, the old certificates stay, and the handshake's error says so. */
  #reloadCa(handshake: Error): void {
    try {
      if (this.#caFile) this.#ca = readCaFile(this.#caFile);
    } catch (error) {
      handshake.message += `; cannot reread the CA file: ${(error as Error).message}`;
    }
  }
}

function readCaFile(path: string): Buffer {
  const pem = readText(path);
  if (!/-----END [A-Z0-9 ]*CERTIFICATE-----/.test(pem))
    throw new TypeError(`invalid root certificate: ${path} has no PEM certificate`);
  return Buffer.from(pem);
}

function tunnel(socket: Socket, proxy: URL, authority: string): Promise<void> {
  const headers: Record<string, string> = { host: authority };
  if (proxy.username) {
    const credentials = decodeURIComponent(`${proxy.username}:${proxy.password}`);
    headers['proxy-authorization'] = `Basic ${Buffer.from(credentials).toString('base64')}`;
  }
  return new Promise((resolve, reject) => {
    http
      .request({ method: 'CONNECT', path: authority, headers, createConnection: () => socket })
      .on('error', reject)
      .on('connect', ({ statusCode = 0 }) => {
        if (statusCode >= 200 && statusCode < 300) return resolve();
        socket.destroy();
        reject(new Error(`CONNECT failed with ${statusCode}`));
      })
      .end();
  });
}
