// `pennon/edge` in Node.js, as on Lambda. test_node_edge.py starts a node and sets the flags.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:net';
import { test } from 'node:test';
import { EdgeClient } from 'pennon/edge';

const URL = process.env.PENNON_URL;

function open(urls, options) {
  const warnings = [];
  const flags = new EdgeClient(urls, {
    environment: 'production',
    pollTimeoutMs: 60_000,
    logger: { warn: (text) => warnings.push(text) },
    ...options,
  });
  return { flags, warnings };
}

/** Returns a function that moves the wall clock alone, as after a frozen sandbox is thawed. */
function freezer(t) {
  let jump = 0;
  const now = Date.now;
  t.mock.method(Date, 'now', () => now() + jump);
  return (ms) => (jump += ms);
}

/** A server that accepts connections and never responds. */
async function silentUrl(t) {
  const server = createServer((socket) => socket.unref()).listen(0, '127.0.0.1');
  await once(server, 'listening');
  t.after(() => void server.close());
  return `http://127.0.0.1:${server.address().port}`;
}

test('concurrent refreshes share one poll, and a recent snapshot needs none', async (t) => {
  const fetched = t.mock.method(globalThis, 'fetch');
  const { flags } = open(URL);
  assert.equal(flags.details('a', 'u').reason, 'NOT_READY');
  assert.deepEqual(await Promise.all([flags.refresh(), flags.refresh()]), [true, true]);
  assert.ok(await flags.refresh());
  assert.ok(flags.isEnabled('a', 'u'));
  assert.equal(fetched.mock.callCount(), 1);
});

test('time in a frozen sandbox counts as age', async (t) => {
  const freeze = freezer(t);
  const { flags, warnings } = open(URL);
  await flags.refresh();
  flags.isEnabled('tracked', 'frozen');
  freeze(3_600_000);
  assert.ok(!flags.details('a', 'u').fresh);
  assert.ok(await flags.refresh());
  assert.match(warnings.join(), /only flush\(\) sends them/);
});

test('flush sends several batches, and usage once', async (t) => {
  const { flags } = open(URL);
  await flags.refresh();
  const fetched = t.mock.method(globalThis, 'fetch');
  for (let n = 0; n < 2500; n++) flags.isEnabled('tracked', `batch-${n}`);
  assert.deepEqual(await Promise.all([flags.flush(60_000), flags.flush(60_000)]), [
    { lost: 0 },
    { lost: 0 },
  ]);
  flags.isEnabled('tracked', 'batch-0');
  await flags.flush();
  assert.equal(flags.status().exposures.sent, 2500);
  assert.deepEqual(fetched.mock.calls.map((call) => call.arguments[0].split('/').pop()).sort(), [
    'exposures',
    'exposures',
    'exposures',
    'usage',
  ]);
});

test('refresh moves on from a node that does not respond', async (t) => {
  const silent = await silentUrl(t);
  const freeze = freezer(t);
  // The first URL is chosen at random.
  for (let hasFailed = false; !hasFailed;) {
    const { flags } = open([silent, URL], { pollTimeoutMs: 60_000 });
    const fetched = t.mock.method(globalThis, 'fetch');
    const first = flags.refresh();
    hasFailed = fetched.mock.calls[0].arguments[0].startsWith(silent);
    fetched.mock.restore();
    if (hasFailed) freeze(61_000);
    assert.deepEqual(await Promise.all([flags.refresh(), first]), [true, true]);
  }
});

test('refresh polls again if the poll that it waited for was cancelled', async (t) => {
  const freeze = freezer(t);
  const { flags } = open(URL);
  const hang = (_, { signal }) => once(signal, 'abort').then(() => Promise.reject(signal.reason));
  t.mock.method(globalThis, 'fetch', hang, { times: 1 });
  const refreshes = [flags.refresh(), flags.refresh()];
  freeze(61_000);
  assert.deepEqual(await Promise.all(refreshes), [true, true]);
});

test('during an outage, refresh pauses and flush rejects', async (t) => {
  const bootstrap = await (await fetch(`${URL}/v1/environments/production/snapshot`)).text();
  const { flags, warnings } = open(await silentUrl(t), { bootstrap, pollTimeoutMs: 50 });
  assert.equal(await flags.refresh(), false);
  assert.match(warnings.join(), /no response in time|cancelled or frozen/);
  const fetched = t.mock.method(globalThis, 'fetch');
  assert.equal(await flags.refresh(), false);
  assert.equal(fetched.mock.callCount(), 0);

  const { value, fresh } = flags.details('tracked', 'outage');
  assert.deepEqual([value, fresh], [true, false]);
  await assert.rejects(flags.flush(50), /1 events were not sent/);
});

test('wrong options are reported', async () => {
  assert.throws(() => open('127.0.0.1'), /does not start with http/);
  assert.throws(() => open(URL, { pollTimeoutMs: 0 }), /pollTimeoutMs/);
  const { flags, warnings } = open(URL, { environment: 'missing', cacheFile: 'flags.cache' });
  assert.equal(await flags.refresh(), false);
  assert.match(warnings.join('\n'), /unknown option "cacheFile".*\n.*missing/);
});
