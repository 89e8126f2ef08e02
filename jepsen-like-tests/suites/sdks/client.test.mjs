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
  const flags = await Client.fromEnv({ logger: { warn() {} } });
  const cycle = { plan: 'pro' };
  cycle.self = cycle;
  const loop = [];
  loop.push(loop);
  const endless = () => ({
    get a() {
      return endless();
    },
    get b() {
      return endless();
    },
  });
  const revoked = Proxy.revocable({}, {});
  revoked.revoke();
  const throwing = {
    get a() {
      throw new Error('getter');
    },
  };
  const unending = {
    *[Symbol.iterator]() {
      for (;;) yield 0;
    },
  };
  const recursive = () => ({ toJSON: recursive });
  const hostile = [
    { toJSON: () => assert.fail() },
    { toString: () => assert.fail() },
    Object.create(null),
    unending,
    recursive(),
  ];
  const missing = [
    ...hostile,
    null,
    undefined,
    NaN,
    Infinity,
    10n ** 400n,
    Symbol('s'),
    () => 1,
    new Date(NaN),
    cycle,
    endless(),
    revoked.proxy,
    throwing,
  ];
  const matching = [
    'a\ud800',
    10n ** 30n,
    0n,
    new Date(0),
    new Set([0]),
    [loop, NaN, null, 0],
    'é'.repeat(3000),
  ];
  for (const [n, x] of missing.entries()) {
    assert.equal(flags.details('has', 'u', { x }).variant, 'off', `${n}`);
    assert.ok(flags.isEnabled('has', 'u', { y: x, x: 1 }), `${n}`);
  }
  for (const [n, x] of matching.entries()) assert.ok(flags.isEnabled('is', 'u', { x }), `${n}`);
  assert.ok(flags.isEnabled('nested', 'u', { org: cycle }));
  assert.ok(flags.isEnabled('nested', 'u', new Map([['org', cycle]])));
  assert.ok(!flags.isEnabled('nested', 'u', { 'org.plan': 'free', org: cycle }));
  assert.ok(flags.isEnabled('has', 'u', { big: 'x'.repeat(20e6), x: new Array(2 ** 32 - 1) }));
  assert.ok(
    flags.isEnabled('is', 'u', {
      get a() {
        return flags.status().fresh;
      },
      get b() {
        return flags.isEnabled('nested');
      },
      x: 0,
    }),
  );
  for (const odd of [...missing, ...matching]) {
    assert.ok(flags.isEnabled('has', odd, { x: 1, '\udc00': odd }));
    assert.equal(flags.details('has', 'u', odd).variant, 'off');
    assert.equal(flags.details(odd, 'u').reason, 'FLAG_NOT_FOUND');
    assert.ok(flags.allFlags(odd, odd).has);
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
  const flags = new TestClient(
    { on: true, n: 0.5, s: 'x', o: { a: [1] } },
    { logger: { warn: (text) => warnings.push(text) } },
  );
  assert.deepEqual(
    [
      flags.getBoolean('on', 'u', {}, false),
      flags.getNumber('n', 'u', {}, 7),
      flags.getNumber('s', 'u', {}, 7),
      flags.getString('s', 'u', {}, ''),
    ],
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
  assert.deepEqual(
    [pinned.isEnabled('on', 'ada'), flags.pin().isEnabled('on', 'ada'), flags.isEnabled('on', 42)],
    [true, false, true],
  );
  assert.deepEqual([changes, warnings.length], [[['on']], 3]);
  assert.match(warnings[0], /flag "s" has a value of another type/);
  assert.deepEqual(
    flags.exposures.map((one) => one.subjectKey),
    ['ada', '42'],
  );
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
  const remote = new OFREPProvider({
    baseUrl: `${process.env.PENNON_URL}/v1/environments/production`,
  });
  for (const provider of [new PennonProvider(flags), remote]) {
    await OpenFeature.setProviderAndWait(provider);
    const found = await OpenFeature.getClient().getBooleanDetails('killed', true, {
      targetingKey: 'ada',
    });
    assert.deepEqual([found.value, found.reason], [false, 'DISABLED'], provider.metadata.name);
  }
  await flags.close();
});

test('the OpenFeature provider', async () => {
  const flags = new TestClient({ on: true, n: 3, o: { a: 1 } });
  await OpenFeature.setProviderAndWait(new PennonProvider(flags));
  const [sdk, user] = [OpenFeature.getClient(), { targetingKey: 'ada' }];
  const changed = new Promise((resolve) =>
    sdk.addHandler(ProviderEvents.ConfigurationChanged, resolve),
  );
  flags.set('s', 'x', { subjects: { ada: 'y' } });
  assert.deepEqual((await changed).flagsChanged, ['s']);
  const found = await sdk.getStringDetails('s', '', user);
  assert.deepEqual([found.value, found.reason], ['y', 'TARGETING_MATCH']);
  assert.deepEqual(
    [await sdk.getNumberValue('n', 0), await sdk.getObjectValue('o', {})],
    [3, { a: 1 }],
  );
  assert.equal((await sdk.getNumberDetails('on', 0)).errorCode, 'TYPE_MISMATCH');
  assert.equal((await sdk.getBooleanDetails('no', true)).errorCode, 'FLAG_NOT_FOUND');
  sdk.track('revenue', user, { value: 2.5 });
  assert.deepEqual(flags.outcomes, [{ metric: 'revenue', subjectKey: 'ada', value: 2.5 }]);
  flags.setStale(true);
  const stale = await sdk.getBooleanDetails('on', false);
  assert.deepEqual([stale.value, stale.reason], [true, 'STALE']);
});

test('the provider reports each change of freshness once', async () => {
  const flags = new TestClient({ on: true }).setStale(true);
  const provider = new PennonProvider(flags);
  const events = [];
  for (const type of [ProviderEvents.Ready, ProviderEvents.Stale])
    provider.events.addHandler(type, () => events.push(type));
  await OpenFeature.setProviderAndWait('transitions', provider);
  assert.equal(OpenFeature.getClient('transitions').providerStatus, 'STALE');
  flags.setStale(true).setStale(false).setStale(false).setStale(true);
  assert.deepEqual(events, [ProviderEvents.Stale, ProviderEvents.Ready, ProviderEvents.Stale]);
});

test('a misspelt option is reported, and the client starts', async () => {
  const warnings = [];
  const flags = await Client.fromEnv({
    stalenessMax: 5,
    logger: { warn: (text) => warnings.push(text) },
  });
  assert.match(warnings[0], /unknown option "stalenessMax" is ignored.*stalenessMaxMs/);
  await flags.close();
});

test('invalid new options throw', () => {
  for (const exposureCapacity of [0, -1, 1.5, NaN, '5', 1e12])
    assert.throws(() => new TestClient({}, { exposureCapacity }), /capacity/i);
  assert.throws(
    () =>
      new Client(process.env.PENNON_URL, { environment: 'production', tokenFile: 'no-such-file' }),
    /no-such-file/,
  );
});

test('64-bit variants are exact, and rounding is reported', async () => {
  const warnings = [];
  const logger = { warn: (text) => warnings.push(text) };
  const id = 1234567890123456789n;
  const real = await Client.fromEnv({ logger });
  for (const flags of [real, new TestClient({ id, nested64: { ids: [id] } }, { logger })]) {
    warnings.length = 0;
    assert.equal(flags.getBigInt('id', 'u', {}, 0n), id);
    assert.deepEqual(warnings, []);
    assert.equal(flags.getNumber('id', 'u', {}, 0), Number(id));
    assert.equal(flags.details('id', 'u').exactJson, `${id}`);
    assert.deepEqual(flags.getJson('nested64', 'u', {}, null), { ids: [Number(id)] });
    assert.deepEqual(
      warnings.map((text) => /flag "(.*)" .* rounded/.exec(text)[1]),
      ['id', 'nested64'],
    );
    assert.equal(flags.pin().allFlags('u').nested64.exactJson, `{"ids":[${id}]}`);
  }
  await real.close();

  const values = {
    max: 2n ** 64n - 1n,
    min: -(2n ** 63n),
    small: 3,
    half: 0.5,
    huge: 1e300,
    text: `${id}`,
    yes: true,
  };
  const flags = new TestClient(values, { logger });
  assert.deepEqual(
    Object.keys(values).map((flag) => flags.getBigInt(flag, 'u', {}, 7n)),
    [values.max, values.min, 3n, 7n, 7n, 7n, 7n],
  );
  assert.deepEqual(
    Object.entries(flags.allFlags('u'))
      .filter(([, one]) => one.exactJson)
      .map(([flag]) => flag),
    ['max'],
  );
});

test('allFlags records nothing, and a pin keeps its version', () => {
  const flags = new TestClient({ rows: 5 }).set('beta', false, {
    subjects: { ada: true },
    track: true,
  });
  const pinned = flags.pin();
  flags.remove('rows');
  const values = (found) => Object.entries(found).map(([flag, { value }]) => [flag, value]);
  assert.deepEqual(values(pinned.allFlags('ada')), [
    ['beta', true],
    ['rows', 5],
  ]);
  assert.deepEqual(values(flags.allFlags('bob')), [['beta', false]]);
  assert.deepEqual(flags.exposures, []);
});

test('events that do not fit are logged, and flush reports them once', async () => {
  const warnings = [];
  const flags = await Client.fromEnv({
    exposureCapacity: 100,
    logger: { warn: (text) => warnings.push(text) },
  });
  for (let n = 0; n < 1000; n++) flags.isEnabled('tracked', `full-${n}`);
  assert.match(warnings[0], /did not fit/);
  assert.deepEqual([await flags.flush(), await flags.flush()], [{ lost: 900 }, { lost: 0 }]);
  assert.equal(
    warnings.reduce((sum, text) => sum + Number(/dropped (\d+)/.exec(text)[1]), 0),
    900,
  );
  assert.equal(flags.status().exposures.sent, 100);
  await flags.close();
});

test('a filling queue is read without waiting for a timer', async () => {
  const flags = await Client.fromEnv({ exposureCapacity: 100 });
  // Less than a batch, so that no upload has to finish meanwhile.
  for (let n = 0; n < 900; n++) {
    flags.isEnabled('tracked', `paced-${n}`);
    if (n % 10 === 0) await setImmediate();
  }
  assert.deepEqual(await flags.flush(), { lost: 0 });
  await flags.close();
});

test('an event after close is logged as lost', async () => {
  const warnings = [];
  const flags = await Client.fromEnv({ logger: { warn: (text) => warnings.push(text) } });
  await flags.close();
  flags.track('purchase', 'ada');
  assert.match(warnings.join(), /dropped 1 .* stopped/);
  assert.deepEqual(await flags.flush(), { lost: 1 });
});

test('the test client stays fresh however long the tests run', (t) => {
  let jump = 0;
  const now = Date.now;
  t.mock.method(Date, 'now', () => now() + jump);
  const flags = new TestClient({ on: true }, { stalePolicy: 'return-default' });
  jump = 3_600_000;
  assert.deepEqual(
    [flags.isEnabled('on', 'u'), flags.details('on', 'u').fresh, flags.status().fresh],
    [true, true, true],
  );
  assert.ok(!flags.setStale(true).isEnabled('on', 'u'));
});
