// Three real nodes on loopback.

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { expect } from '@playwright/test';

export const BOOLEAN = { type: 'boolean', variants: { on: true, off: false }, off_variant: 'off' };

export const put = (
  kind,
  key,
  value,
  environment = ['policy', 'segment'].includes(kind) ? 'staging' : undefined,
) => ({ op: 'put', kind, key, value, environment });

/** Resolves to a server on this port, or to null if the port is taken. */
function listen(port) {
  const server = createServer().listen(port, '127.0.0.1');
  return once(server, 'listening').then(
    () => server,
    () => null,
  );
}

/** Yields ports that no other test takes. `reserved_ports` in suites/rig/processes.py explains the rule. */
async function* reservedPorts() {
  for (let first = 12_000; first < 32_000; first += 100) {
    const reservation = await listen(first);
    if (!reservation) continue;
    reservation.unref();
    for (let port = first + 1; port < first + 100; port += 1) {
      const probe = await listen(port);
      if (!probe) continue;
      await once(probe.close(), 'close');
      yield port;
    }
  }
  throw new Error('no free port from 12000 to 31999');
}

const ports = reservedPorts();

export class Cluster {
  nodes = [];

  options = [];

  folder = mkdtempSync(`${tmpdir()}/pennon-`);

  /** `prepare` may set options and a token. The last address is left for it. */
  async form(prepare) {
    this.addresses = await Promise.all(
      Array.from({ length: 7 }, async () => `127.0.0.1:${(await ports.next()).value}`),
    );
    this.url = `http://${this.addresses[0]}`;
    prepare(this);
    await this.start(0, 1, 2);
  }

  async start(...numbers) {
    const peers = this.addresses.slice(3, 6);
    for (const n of numbers) {
      const line = `serve --name n${n} --data n${n} --listen ${this.addresses[n]} --peer-listen ${peers[n]} --join ${peers}`;
      this.nodes[n] = spawn(process.env.PENNON_BIN, [...line.split(' '), ...this.options], {
        cwd: this.folder,
        stdio: 'ignore',
      });
    }
    const isReady = () =>
      this.call('cluster').then(
        (found) => found.verdict === 'healthy' && found.feature_level >= 7,
        String,
      );
    await expect.poll(isReady, { timeout: 60_000, intervals: [100] }).toBe(true);
  }

  kill = (...numbers) =>
    Promise.all(numbers.map((n) => this.nodes[n].kill('SIGKILL') && once(this.nodes[n], 'exit')));

  async remove() {
    await this.kill(0, 1, 2);
    rmSync(this.folder, { recursive: true });
  }

  async call(path, body, more = {}) {
    const headers = {
      'content-type': 'application/json',
      'pennon-trial': 'true',
      ...(this.token && { authorization: `Bearer ${this.token}` }),
      ...more,
    };
    const response = await fetch(`${this.url}/v1/${path}`, {
      method: body ? 'POST' : 'GET',
      headers,
      body: JSON.stringify(body),
    });
    const text = await response.text();
    if (!response.ok) throw new Error(text);
    return text && JSON.parse(text);
  }

  write = (...changes) => this.call('changes?ack=applied', changes);

  /** Two environments, and the flag `checkout`, enabled in staging. */
  furnish = () =>
    this.write(
      put('environment', 'staging', {}),
      put('environment', 'production', { protected: true }),
      put('flag', 'checkout', { ...BOOLEAN, description: 'One-page checkout', tags: ['shop'] }),
      put('policy', 'checkout', { enabled: true, default: { variant: 'off' } }),
    );

  evaluate = (key, attributes = {}, flag = 'checkout', env = 'staging') =>
    this.call(`environments/${env}/evaluate/${encodeURIComponent(flag)}?consistency=linearizable`, {
      subject_key: key,
      attributes,
    });

  variant = async (...args) => (await this.evaluate(...args)).variant;
}
