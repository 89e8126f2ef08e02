// test_node.py starts a node and sets the flags for these tests.

import assert from 'node:assert/strict';
import { createRequire } from 'node:module';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { OFREPProvider } from '@openfeature/ofrep-provider';
import { OpenFeature, ProviderEvents } from '@openfeature/server-sdk';
import { Client } from 'pennon';
import { PennonProvider } from 'pennon/openfeature';
import { TestClient } from 'pennon/testing';

test('import and require give the same class', () => {
  assert.equal(createRequire(import.meta.url)('pennon').Client, Client);
});

test('odd subjects never throw', async () => {
  const flags = await Client.fromEnv();
  const cycle = { plan: 'pro' };
  cycle.self = cycle;
  const loop = [];
  loop.push(loop);
  const endless = () => ({ get a() { return endless(); }, get b() { return endless(); } });
  const revoked = Proxy.revocable({}, {});
  revoked.revoke();
  const throwing = { get a() { throw new Error('getter'); } };
  const missing = [null, undefined, NaN, Infinity, 10n ** 400n, Symbol('s'), () => 1, new Date(NaN), cycle, endless(), revoked.proxy, throwing];
  const matching = ['a\ud800', 10n ** 30n, 0n, new Date(0), new Set([0]), [loop, NaN, null, 0], 'é'.repeat(3000)];
  for (const [n, x] of missing.entries()) {
    assert.equal(flags.details('has', 'u', { x }).variant, 'off', `${n}`);
    assert.ok(flags.isEnabled('has', 'u', { y: x, x: 1 }), `${n}`);
  }
  for (const [n, x] of matching.entries()) assert.ok(flags.isEnabled('is', 'u', { x }), `${n}`);
  assert.ok(flags.isEnabled('nested', 'u', { org: cycle }));
  assert.ok(flags.isEnabled('nested', 'u', new Map([['org', cycle]])));
  assert.ok(!flags.isEnabled('nested', 'u', { 'org.plan': 'free', org: cycle }));
  assert.ok(flags.isEnabled('has', 'u', { big: 'x'.repeat(20e6), x: new Array(2 ** 32 - 1) }));
  assert.ok(flags.isEnabled('is', 'u', { get a() { return flags.status().fresh; }, get b() { return flags.isEnabled('nested'); }, x: 0 }));
  for (const odd of [...missing, ...matching]) {
    assert.ok(flags.isEnabled('has', odd, { x: 1, '\udc00': odd }));
    assert.equal(flags.details('has', 'u', odd).variant, 'off');
    assert.equal(flags.details(odd, 'u').reason, 'FLAG_NOT_FOUND');
    flags.track('metric', odd, odd);
  }
  await flags.close();
});

test('a suspend counts as age, and setting the clock back does not undo it', async (t) => {
  let jump = 0;
  const now = Date.now;
  t.mock.method(Date, 'now', () => now() + jump);
  const flags = await Client.fromEnv({ logger: { warn() {} } });
  assert.ok(flags.details('has').fresh);
  jump = 3_600_000;
  assert.ok(flags.details('has').ageMs >= 3_599_000);
  jump = 0;
  assert.ok(!flags.details('has').fresh);
  await flags.waitUntilFresh(60_000);
  await flags.close();
});

test('the test client, typed getters and pins', async () => {
  const warnings = [];
  const flags = new TestClient({ on: true, n: 0.5, s: 'x', o: { a: [1] } }, { logger: { warn: (text) => warnings.push(text) } });
  assert.deepEqual(
    [flags.getBoolean('on', 'u', {}, false), flags.getNumber('n', 'u', {}, 7), flags.getNumber('s', 'u', {}, 7), flags.getString('s', 'u', {}, '')],
    [true, 0.5, 7, 'x'],
  );
  assert.deepEqual(flags.getJson('o', 'u', {}, null), { a: [1] });

  const [pinned, changes] = [flags.pin(), []];
  flags.onChange(() => Promise.reject(new Error('callback')));
  const unsubscribe = flags.onChange((change) => changes.push(change.flags));
  flags.set('on', false, { subjects: { 42: true }, track: true });
  unsubscribe();
  flags.remove('n').pin();
  globalThis.gc();
  await setImmediate();
  assert.deepEqual([pinned.isEnabled('on', 'ada'), flags.pin().isEnabled('on', 'ada'), flags.isEnabled('on', 42)], [true, false, true]);
  assert.deepEqual([changes, warnings.length], [[['on']], 2]);
  assert.deepEqual(flags.exposures.map((one) => one.subjectKey), ['ada', '42']);
  flags.track('revenue', 'ada', 2);
  flags.track('revenue', 'ada', NaN);
  assert.deepEqual(flags.outcomes, [{ metric: 'revenue', subjectKey: 'ada', value: 2 }]);
  assert.equal(flags.status().exposures.dropped, 1);

  assert.throws(() => flags.set('two words', true), /invalid flag key/);
  const { value, fresh } = flags.setStale(true).details('s');
  assert.deepEqual([value, fresh], ['x', false]);
});

test('local and OFREP providers serve the off variant instead of the default in the code', async () => {
  const flags = await Client.fromEnv();
  const remote = new OFREPProvider({ baseUrl: `${process.env.PENNON_URL}/v1/environments/production` });
  for (const provider of [new PennonProvider(flags), remote]) {
    await OpenFeature.setProviderAndWait(provider);
    const found = await OpenFeature.getClient().getBooleanDetails('killed', true, { targetingKey: 'ada' });
    assert.deepEqual([found.value, found.reason], [false, 'DISABLED'], provider.metadata.name);
  }
  await flags.close();
});

test('the OpenFeature provider', async () => {
  const flags = new TestClient({ on: true, n: 3, o: { a: 1 } });
  await OpenFeature.setProviderAndWait(new PennonProvider(flags));
  const [sdk, user] = [OpenFeature.getClient(), { targetingKey: 'ada' }];
  const changed = new Promise((resolve) => sdk.addHandler(ProviderEvents.ConfigurationChanged, resolve));
  flags.set('s', 'x', { subjects: { ada: 'y' } });
  assert.deepEqual((await changed).flagsChanged, ['s']);
  const found = await sdk.getStringDetails('s', '', user);
  assert.deepEqual([found.value, found.reason], ['y', 'TARGETING_MATCH']);
  assert.deepEqual([await sdk.getNumberValue('n', 0), await sdk.getObjectValue('o', {})], [3, { a: 1 }]);
  assert.equal((await sdk.getNumberDetails('on', 0)).errorCode, 'TYPE_MISMATCH');
  assert.equal((await sdk.getBooleanDetails('no', true)).errorCode, 'FLAG_NOT_FOUND');
  sdk.track('revenue', user, { value: 2.5 });
  assert.deepEqual(flags.outcomes, [{ metric: 'revenue', subjectKey: 'ada', value: 2.5 }]);
  flags.setStale(true);
  const stale = await sdk.getBooleanDetails('on', false);
  assert.deepEqual([stale.value, stale.reason], [true, 'STALE']);
});
