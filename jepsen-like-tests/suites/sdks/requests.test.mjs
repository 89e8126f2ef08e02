// `for`, outcome ids, and the test client with real rules. test_node_requests.py starts a node, and writes flags.json.

import assert from 'node:assert/strict';
import nodeCrypto from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { Client } from 'pennon';
import { EdgeClient } from 'pennon/edge';
import { PennonProvider } from 'pennon/openfeature';
import { TestClient } from 'pennon/testing';
import { PennonWebProvider } from 'pennon/web';

const { PENNON_URL } = process.env;
const FLAG = 'checkout.new-ui';
const GERMAN = { country: 'DE' };
const QUIET = { logger: { warn() {} } };

const OPEN = {
  'Node.js': (options) => Client.fromEnv(options),
  async edge(options) {
    const flags = new EdgeClient(PENNON_URL, {
      environment: 'production',
      pollTimeoutMs: 60_000,
      ...options,
    });
    await flags.refresh();
    return flags;
  },
};

async function api(path, body) {
  const headers = { 'content-type': 'application/json' };
  const init = body && { method: 'POST', headers, body: JSON.stringify(body) };
  const response = await fetch(`${PENNON_URL}/v1/${path}`, init);
  assert.ok(response.ok, `${path}: ${response.status}`);
  return response.json();
}

async function outcomeIds(subjectKey) {
  const { items } = await api('environments/production/events');
  return items.filter((event) => event.subject_key === subjectKey).map(({ id }) => id);
}

test('a subject has every getter', () => {
  const flags = new TestClient({ n: 3, s: 'x', o: { a: [1] }, big: 2n ** 60n }, QUIET);
  flags.set('on', false, { subjects: { 42: true } });
  const user = flags.for(42);
  assert.ok(user.isEnabled('on') && user.getBoolean('on', false));
  assert.ok(user.getBoolean('missing', true) && !user.isEnabled('missing'));
  assert.deepEqual([user.getNumber('n', 0), user.getNumber('s', 7)], [3, 7]);
  assert.equal(user.getString('s', ''), 'x');
  assert.equal(user.getBigInt('big', 0n), 2n ** 60n);
  assert.deepEqual(user.getJson('o', null), { a: [1] });
  assert.deepEqual(user.details('on'), flags.details('on', 42));
  assert.deepEqual(user.allFlags(), flags.allFlags(42));
  assert.deepEqual(flags.exposures, []);
  user.recordExposure('s');
  assert.deepEqual(flags.exposures, [{ flag: 's', subjectKey: '42', variant: 'value' }]);
});

test('a subject keeps its version', () => {
  const flags = new TestClient({ on: true });
  const user = flags.for('ada');
  flags.set('on', false);
  assert.ok(user.isEnabled('on') && !flags.for('ada').isEnabled('on'));
});

test('a stale subject follows a kill switch', async () => {
  const variants = { on: true, off: false };
  const policy = (enabled) => ({
    op: 'put',
    kind: 'policy',
    key: 'sale',
    environment: 'production',
    value: { enabled, default: { variant: 'on' } },
  });
  const value = { type: 'boolean', variants, off_variant: 'off' };
  await api('changes?ack=applied', [{ op: 'put', kind: 'flag', key: 'sale', value }, policy(true)]);
  const flags = await Client.fromEnv({ stalenessMaxMs: 1000, ...QUIET });
  const user = flags.for('ada');
  assert.ok(user.isEnabled('sale'));
  const { version } = await api('changes?ack=applied', [policy(false)]);
  await flags.waitFor(version, 60_000);
  while (user.details(FLAG).fresh) await sleep(50);
  assert.equal(user.details('sale').reason, 'DISABLED');
  await flags.close();
});

test('a subject is converted once', () => {
  const flags = new TestClient({ on: true });
  let conversions = 0;
  const counted = (text) => ({ toJSON: () => (conversions++, text) });
  const attributes = { org: { plan: counted('pro') } };
  const user = flags.for(counted('ada'), attributes);
  delete attributes.org;
  assert.ok(user.isEnabled('on') && user.isEnabled('on'));
  user.track('purchase');
  const read = { flag: 'on', subjectKey: 'ada', attributes: { 'org.plan': 'pro' } };
  assert.deepEqual(flags.reads, [read, read]);
  assert.equal(conversions, 2);
});

test('an unusable subject or flag key gives the default', () => {
  assert.equal(new TestClient({}, QUIET).for(Symbol(), 1).getNumber(null, 7), 7);
});

test('a subject tracks without its own attributes', () => {
  const flags = new TestClient();
  const user = flags.for('ada', GERMAN);
  user.track('purchase', 2.5, { category: 'shoes' }, 'order-1');
  user.track('purchase');
  const outcome = { metric: 'purchase', subjectKey: 'ada' };
  assert.deepEqual(flags.outcomes, [
    { ...outcome, value: 2.5, attributes: { category: 'shoes' }, id: 'order-1' },
    outcome,
  ]);
});

test('an unusable id is logged once, and its outcomes count', () => {
  const warnings = [];
  const flags = new TestClient({}, { logger: { warn: (text) => warnings.push(text) } });
  const ids = [{ order: 1 }, NaN, true, Symbol()];
  for (const id of ids) flags.track('purchase', 'ada', undefined, undefined, id);
  assert.deepEqual(flags.outcomes, Array(4).fill({ metric: 'purchase', subjectKey: 'ada' }));
  assert.equal(warnings.length, 1);
  assert.match(warnings[0], /outcome id/);
});

test('the provider takes pennonId out of the attributes', () => {
  const flags = new TestClient();
  const details = { pennonId: 1042, category: 'shoes' };
  new PennonProvider(flags).track('purchase', { targetingKey: 'ada' }, details);
  assert.deepEqual(flags.outcomes, [
    { metric: 'purchase', subjectKey: 'ada', attributes: { category: 'shoes' }, id: '1042' },
  ]);
});

for (const [runtime, open] of Object.entries(OPEN)) {
  test(`${runtime}: the subjects of concurrent requests stay apart`, async () => {
    const flags = await open();
    const ada = flags.for('ada', { ...GERMAN, padding: 'x'.repeat(100_000) });
    const bob = flags.for('bob', { country: 'FR' });
    for (let n = 0; n < 2; n++) {
      assert.deepEqual([ada.isEnabled(FLAG), bob.isEnabled(FLAG)], [true, false]);
      assert.deepEqual([flags.isEnabled(FLAG, 'cy', GERMAN), bob.isEnabled(FLAG)], [true, false]);
    }
    assert.equal(ada.browserFlags(), flags.browserFlags('ada', GERMAN));
    await flags.close?.();
  });

  test(`${runtime}: an order that a page and two servers track counts once, and is no loss`, async (t) => {
    const ids = ['order.1', 'INV/2026.1', '注文😀', 'x'.repeat(65)].map((id) => runtime + id);
    ids.push(...(runtime === 'edge' ? [0, 10.5] : [1042, 1e21]));
    // As in React Native, which has a window but no DOM.
    globalThis.window = globalThis;
    t.after(() => delete globalThis.window);
    const page = new PennonWebProvider({
      url: PENNON_URL,
      environment: 'production',
      pollIntervalMs: 60_000,
    });
    await page.initialize({ targetingKey: runtime });
    for (const pennonId of ids) page.track('purchase', { pennonId });
    await page.onClose();
    const ofPage = await outcomeIds(runtime);
    assert.equal(ofPage.length, ids.length);

    const warnings = [];
    for (let server = 0; server < 2; server++) {
      const flags = await open({ logger: { warn: (text) => warnings.push(text) } });
      for (const id of [...ids, ...ids]) flags.track('purchase', runtime, undefined, {}, id);
      assert.deepEqual(await flags.flush(60_000), { lost: 0 });
      await flags.close?.();
    }
    assert.deepEqual(await outcomeIds(runtime), ofPage);
    assert.deepEqual(warnings, []);
  });

  test(`${runtime}: copies of one memory image generate different ids`, async (t) => {
    // In every copy, the generator inside Node.js gives the same numbers.
    t.mock.method(nodeCrypto, 'randomBytes', (length) => Buffer.alloc(length, 7));
    for (const value of [1, 2]) {
      const repeated = t.mock.method(crypto, 'getRandomValues', (bytes) => bytes.fill(7));
      const flags = await open();
      repeated.mock.restore();
      flags.track('purchase', `restored ${runtime}`, value);
      assert.deepEqual(await flags.flush(60_000), { lost: 0 });
      await flags.close?.();
    }
    assert.equal((await outcomeIds(`restored ${runtime}`)).length, 2);
  });
}

test('the test client serves the rules of a file, however it was saved', async () => {
  const text = readFileSync('flags.json', 'utf8').replaceAll('\n', '\r\n');
  const marked = `\ufeff${text}`;
  for (const content of [text, marked, Buffer.from(marked, 'utf16le')]) {
    writeFileSync('saved.json', content);
    const flags = new TestClient({}, { snapshotFile: 'saved.json' });
    const { value, reason, fresh } = flags.details(FLAG, 'ada', GERMAN);
    assert.deepEqual([value, reason, fresh], [true, 'RULE_MATCH', true]);
    assert.ok(!flags.isEnabled(FLAG, 'ada'));
    await flags.close();
  }
});

test('the test client loads a cache file', async () => {
  await (await Client.fromEnv({ cacheFile: 'flags.cache' })).close();
  assert.ok(new TestClient({}, { snapshotFile: 'flags.cache' }).isEnabled(FLAG, 'ada', GERMAN));
});

test('code overrides and removes a flag of the file', () => {
  const flags = new TestClient({ [FLAG]: true }, { snapshotFile: 'flags.json', ...QUIET });
  assert.ok(flags.isEnabled(FLAG, 'ada'));
  assert.equal(flags.remove(FLAG).details(FLAG, 'ada').reason, 'FLAG_NOT_FOUND');
});

test('an unusable snapshot file is named', () => {
  const load = () => new TestClient({}, { snapshotFile: 'page.json' });
  assert.throws(load, /ENOENT.*page\.json/);
  writeFileSync('page.json', '<html>');
  assert.throws(load, { name: 'TypeError', message: /page\.json/ });
});

test('the test client lists its reads', async () => {
  const flags = new TestClient({ on: true }, QUIET);
  const attributes = { age: 42, id: 2n ** 64n - 1n, score: 0.5, tags: ['a'], isNew: true };
  flags.isEnabled('on', 'ada', attributes);
  flags.pin().getNumber('missing', 42, undefined, 0);
  const context = { targetingKey: 'bob', ...GERMAN };
  await new PennonProvider(flags).resolveBooleanEvaluation('on', false, context);
  flags.allFlags('ada');
  assert.deepEqual(flags.reads, [
    { flag: 'on', subjectKey: 'ada', attributes },
    { flag: 'missing', subjectKey: '42', attributes: {} },
    { flag: 'on', subjectKey: 'bob', attributes: GERMAN },
  ]);
});
