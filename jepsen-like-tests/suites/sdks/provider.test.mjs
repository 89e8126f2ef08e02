// pennon/web across logins, with each option, and without a DOM.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { createContext, runInContext } from 'node:vm';
import { Client } from 'pennon';
import { PennonWebProvider, renderClient } from 'pennon/web';
import {
  api,
  BROWSER_TOKEN,
  bundle,
  disable,
  events,
  EXAMPLES,
  FLAG,
  newVisitor,
  NODE_URL,
  putFlag,
  sees,
  startSite,
  until,
} from './site.mjs';

// Reads nothing by itself.
const script = bundle({
  format: 'iife',
  stdin: {
    resolveDir: EXAMPLES,
    contents: `
  import { OpenFeature } from '@openfeature/web-sdk';
  import { PennonWebProvider } from 'pennon/web';
  const flags = OpenFeature.getClient();
  Object.assign(globalThis, {
    OpenFeature, flags,
    create: (options) => void (globalThis.provider = new PennonWebProvider({ environment: 'production', token: '${BROWSER_TOKEN}', ...options })),
    start: (context) => OpenFeature.setProviderAndWait(provider, context).catch(() => {}),
    read(flag = '${FLAG}', fallback = false) {
      const { value, reason } = flags.getBooleanDetails(flag, fallback);
      return value + ' ' + reason;
    },
  });`,
  },
});
const pages = {
  bare: { script },
  main: { script: bundle({ entryPoints: [`${EXAMPLES}/main.js`] }) },
};
const site = await startSite(pages, { ignoreDefaultArgs: ['--disable-back-forward-cache'] });
const server = await Client.connect(NODE_URL, {
  environment: 'production',
  token: process.env.SERVER_TOKEN,
});
after(() => Promise.all([site.close(), server.close()]));

const { OTHER_TOKEN, BLOG_TOKEN } = process.env;
const STORAGE = 'storage: localStorage';
const FOR_ADA = { targets: [{ variant: 'on', subjects: ['ada'] }], default: { variant: 'off' } };
const ADA = { targetingKey: 'ada' };

async function start(page, context, options = '') {
  await page.evaluate(
    `create({ url: '${site.proxy.url}', ${options} }), start(${JSON.stringify(context)})`,
  );
  return page;
}

async function reload(page, context, options) {
  await page.reload();
  return start(page, context, options);
}

const setContext = (page, context) =>
  page.evaluate(`OpenFeature.setContext(${JSON.stringify(context)})`);
const reads = (page, result) => until(async () => (await page.evaluate('read()')) === result);
const requests = (line) => site.proxy.log.filter((one) => one === line).length;

const outcomes = async (user) =>
  (await events(user)).filter(({ metric }) => metric).map(({ value }) => value);
const storedText = (page) => page.evaluate('JSON.stringify(localStorage)');

function putExperiment(key, bucket_by, when = []) {
  return putFlag(FLAG, {
    rules: [
      {
        when,
        serve: {
          rollout: { bucket_by, weights: [{ variant: 'on', weight: 1 }], experiment: { key } },
        },
      },
    ],
  });
}

/** The purchase is the last event that the page sends. */
async function exposuresAfterPurchase(page, user) {
  await page.evaluate('provider.track("purchase")');
  await until(async () => (await events(user)).some(({ metric }) => metric));
  return (await events(user))
    .filter(({ flag }) => flag)
    .map(({ experiment, unit }) => `${experiment} ${unit}`);
}

test('40 visitors who log in give exactly their purchases', async (t) => {
  await site.visitor(t);
  const experiment = 'environments/production/experiments/logins';
  await api('POST', `${experiment}:start`, {
    flag: FLAG,
    control: 'off',
    metrics: ['purchase'],
    bucket_by: 'device',
    per_unit: true,
  });
  const journeys = ['same page', 'page load', 'server purchase', 'earlier tab', 'logout'];
  const expected = { on: [0, 0], off: [0, 0] };
  for (let n = 0; n < 40; n++) {
    const journey = journeys[n % journeys.length];
    const as = (name) => ({ targetingKey: `${name}-${n}`, device: `device-${n}` });
    const { context, open } = await newVisitor(site.browser, t);
    const earlierTab =
      journey === 'earlier tab' && (await start(await open('/bare'), as('user'), STORAGE));
    const page = await start(
      await open('/bare'),
      as('anon'),
      journey === 'same page' ? '' : STORAGE,
    );
    const group = expected[(await page.evaluate('read()')) === 'true SPLIT' ? 'on' : 'off'];
    group[0]++;
    if (earlierTab)
      await until(() =>
        earlierTab.evaluate('Object.keys(localStorage).some((key) => key.endsWith("/reads"))'),
      );
    else if (journey === 'same page') await setContext(page, as('user'));
    else await reload(page, as('user'), STORAGE);
    if (journey === 'logout') await reload(page, as('guest'), STORAGE);
    if (n % 2 === 0) {
      group[1]++;
      if (journey === 'server purchase') server.track('purchase', `user-${n}`);
      else await (earlierTab || page).evaluate('flags.track("purchase")');
    }
    for (const tab of context.pages()) await tab.close({ runBeforeUnload: true });
  }
  const counted = async () => {
    const { variants } = await api('GET', `${experiment}/results`);
    return Object.fromEntries(
      variants.map(({ variant, subjects, metrics }) => [variant, [subjects, metrics[0].sum]]),
    );
  };
  const total = (groups) =>
    Object.values(groups)
      .flat()
      .reduce((sum, count) => sum + count);
  try {
    await until(async () => total(await counted()) >= total(expected));
  } finally {
    const found = await counted();
    await api('POST', `${experiment}:stop`, {});
    assert.deepEqual(found, expected);
  }
  t.diagnostic(JSON.stringify(expected));
});

const ANONYMOUS = [{ attribute: 'anonymous', op: 'exists' }];
for (const [
  name,
  { by = 'device', when, device = 'd', startsLate, expected = [] },
] of Object.entries({
  'counts in an experiment that is only for anonymous visitors': {
    when: ANONYMOUS,
    expected: ['login d'],
  },
  'adds nobody to an experiment by subject key': { by: 'subject_key' },
  'adds no other unit': { device: 'other' },
  'adds nobody to an experiment that began after the read': { startsLate: true },
})) {
  test(`a login ${name}`, async (t) => {
    const { open } = await site.visitor(t);
    if (startsLate) await putFlag(FLAG, { rules: [{ when: ANONYMOUS, serve: { variant: 'on' } }] });
    else await putExperiment('login', by, when);
    const page = await start(
      await open('/bare'),
      { targetingKey: 'anon', device: 'd', anonymous: true },
      STORAGE,
    );
    await page.evaluate('read()');
    if (startsLate) await putExperiment('login', by);
    for (let loads = 0; loads < 2; loads++)
      await reload(page, { targetingKey: name, device }, STORAGE);
    await until(async () => (await events(name)).length >= expected.length);
    assert.deepEqual(await exposuresAfterPurchase(page, name), expected);
  });
}

for (const variant of ['on', 'off']) {
  for (const journey of ['next page', 'same page']) {
    test(`a login during a pause counts for ${variant}, with a purchase on the ${journey}`, async (t) => {
      const { open } = await site.visitor(t);
      const rules = [
        {
          when: [],
          serve: {
            rollout: {
              bucket_by: 'device',
              weights: [{ variant, weight: 1 }],
              experiment: { key: 'pause' },
            },
          },
        },
      ];
      const user = { targetingKey: t.name, device: 'd' };
      await putFlag(FLAG, { rules });
      const page = await start(await open('/bare'), { targetingKey: 'anon', device: 'd' }, STORAGE);
      await page.evaluate('read()');
      await putFlag(FLAG, { rules, enabled: false });
      await reload(page, user, `${STORAGE}, pollIntervalMs: 600000`);
      await page.evaluate('read(), provider.flush()');
      await putFlag(FLAG, { rules });
      if (journey === 'next page') await reload(page, user, STORAGE);
      assert.deepEqual(await exposuresAfterPurchase(page, t.name), ['pause d']);
    });
  }
}

for (const [name, options] of Object.entries({
  token: `token: '${OTHER_TOKEN}'`,
  URL: `url: '${NODE_URL}'`,
})) {
  test(`a new ${name} keeps the stored reads`, async (t) => {
    const { open } = await site.visitor(t);
    await putExperiment('moved', 'device');
    const page = await start(await open('/bare'), { targetingKey: 'anon', device: 'd' }, STORAGE);
    await page.evaluate('read()');
    await reload(page, { targetingKey: t.name, device: 'd' }, `${STORAGE}, ${options}`);
    assert.deepEqual(await exposuresAfterPurchase(page, t.name), ['moved d']);
  });

  test(`a new ${name} sends the events that 0.4.0 stored`, async (t) => {
    const page = await (await site.visitor(t)).open('/bare');
    await putExperiment('moved', 'device');
    await storeUnsent(
      page,
      `${site.proxy.url}/v1/environments/production/:${BROWSER_TOKEN.slice(-8)}`,
      name,
    );
    await start(page, ADA, options);
    assert.doesNotMatch(await storedText(page), /earlier-page/);
    await until(async () => (await events(name)).length === 2);
  });
}

/** Writes the format of 0.4.0. */
function storeUnsent(page, owner, user) {
  const unsent = [{ flag: FLAG, variant: 'on' }, { metric: 'purchase' }].map((event) => ({
    ...event,
    id: user,
    at: Date.now(),
  }));
  const reports = [{ context: { targetingKey: user, device: 'd' }, events: unsent, counts: {} }];
  return page.evaluate(
    (entry) => localStorage.setItem(...entry),
    [`pennon:${owner}:earlier-page`, JSON.stringify(reports)],
  );
}

for (const [name, [url, environment, token]] of Object.entries({
  application: [site.proxy.url, 'production', BLOG_TOKEN],
  environment: [site.proxy.url, 'staging', BROWSER_TOKEN],
  cluster: [NODE_URL, 'production', OTHER_TOKEN],
})) {
  test(`the unsent events of another ${name} stay in storage`, async (t) => {
    const page = await (await site.visitor(t)).open('/bare');
    await storeUnsent(
      page,
      `${url}/v1/environments/${environment}/:${BROWSER_TOKEN.slice(-8)}`,
      name,
    );
    await start(page, ADA, `token: '${token}'`);
    assert.match(await storedText(page), /earlier-page/);
  });
}

test('a new URL keeps the stored values, which no other application gets', async (t) => {
  const page = await start(
    await (await site.visitor(t)).open('/bare'),
    ADA,
    `${STORAGE}, url: '${NODE_URL}'`,
  );
  site.proxy.set('502');
  await reload(page, ADA, `${STORAGE}, token: '${BLOG_TOKEN}'`);
  assert.equal(await page.evaluate('read()'), 'false ERROR');
  await reload(page, ADA, STORAGE);
  assert.equal(await page.evaluate('read()'), 'true STALE');
});

test('track counts each pennonId once, and ignores other details', async (t) => {
  const page = await (await site.visitor(t)).open('/bare');
  const ids = [
    'order.1',
    'INV/2026.1',
    'INV/2026.2',
    'INV 2026.1',
    0,
    1042,
    '注文',
    `${'x'.repeat(64)}1`,
    `${'x'.repeat(64)}2`,
  ];
  const withoutId = [
    { id: 'sku', eventId: 'sku', orderId: 'sku' },
    { pennonId: '' },
    { pennonId: null },
  ];
  const details = [...ids.map((pennonId) => ({ pennonId })), ...withoutId];
  for (let loads = 0; loads < 2; loads++) {
    await reload(page, { targetingKey: 'orders' });
    await page.evaluate(
      `${JSON.stringify(details)}.forEach((one) => flags.track('purchase', one)), provider.flush()`,
    );
  }
  const recorded = await events('orders');
  assert.equal(recorded.length, ids.length + 2 * withoutId.length);
  // Another hash would count an order again after an upgrade.
  assert.deepEqual(
    recorded.slice(0, 2).map(({ id }) => id),
    ['order.1', '1303279942-2363963904'],
  );
});

test('track sends only the details that a metric names, also from a page that closes', async (t) => {
  const where = [{ attribute: 'category', op: 'in', values: ['shoes'] }];
  const value = { kind: 'count', event: 'purchase', where };
  await api('POST', 'changes', [{ op: 'put', kind: 'metric', key: 'shoes', value }]);
  t.after(() => api('POST', 'changes', [{ op: 'delete', kind: 'metric', key: 'shoes' }]));
  const page = await (await site.visitor(t)).open('/bare');
  const sent = [];
  page.on('request', (request) => sent.push(request.postData()));
  const track = 'flags.track("purchase", { category: "shoes", email: "ada@example.com" })';
  await reload(page, { targetingKey: 'filtered' });
  await page.evaluate(`${track}, provider.flush()`);
  await reload(page, { targetingKey: 'filtered' });
  await page.evaluate(`${track}, dispatchEvent(new Event('pagehide'))`);
  await until(async () => (await events('filtered')).length === 2);
  for (const { attributes } of await events('filtered'))
    assert.deepEqual(attributes, { category: 'shoes' });
  assert.doesNotMatch(sent.join(), /email/);
});

test('counts have the default of a boolean read', async (t) => {
  const page = await start(await (await site.visitor(t)).open('/bare'), ADA);
  const counts = [];
  page.on('request', (request) => counts.push(...(request.postDataJSON()?.counts ?? [])));
  await page.evaluate(`read('${FLAG}', true), read(), read(), read('missing', true)`);
  await page.evaluate(`flags.getStringValue('${FLAG}', ''), provider.flush()`);
  assert.deepEqual(counts, [
    { flag: FLAG, result: 'variant', name: 'on', default: true, count: 1 },
    { flag: FLAG, result: 'variant', name: 'on', default: false, count: 2 },
    { flag: 'missing', result: 'not_found', default: true, count: 1 },
    { flag: FLAG, result: 'wrong_type', count: 1 },
  ]);
});

test('track uses the key of its context', async (t) => {
  const page = await start(await (await site.visitor(t)).open('/bare'), {
    targetingKey: 'current',
  });
  await page.evaluate(
    'provider.track("purchase", { targetingKey: "given" }, { value: 2 }), provider.flush()',
  );
  assert.deepEqual([await outcomes('current'), await outcomes('given')], [[], [2]]);
});

test('track takes details in place of a context', async (t) => {
  const page = await start(await (await site.visitor(t)).open('/bare'), {
    targetingKey: 'short',
    value: 7,
  });
  await page.evaluate(
    'provider.track("purchase", { value: 49.9 }), provider.track("purchase", OpenFeature.getContext()), provider.flush()',
  );
  assert.deepEqual(await outcomes('short'), [49.9, 1]);
});

test('one failed connection leaves a page ready', async (t) => {
  const page = await start(
    await (await site.visitor(t)).open('/bare'),
    ADA,
    'pollIntervalMs: 600000',
  );
  await page.route('**/evaluate/flags', (route) => route.abort('connectionclosed'), { times: 1 });
  assert.equal(
    await page.evaluate('OpenFeature.setContext({ targetingKey: "bob" }).then(() => read())'),
    'true STATIC',
  );
});

test('an offline start is stale at once', async (t) => {
  const page = await start(await (await site.visitor(t)).open('/bare'), ADA, STORAGE);
  site.proxy.set('502');
  await page.reload();
  await page.evaluate(`create({ url: '${site.proxy.url}', ${STORAGE} })`);
  assert.equal(
    await page.evaluate(
      'OpenFeature.setProviderAndWait(provider, { targetingKey: "ada" }).then(() => flags.providerStatus)',
    ),
    'STALE',
  );
  site.proxy.set('open');
  await page.waitForFunction('flags.providerStatus === "READY"');
});

test('withdrawing consent deletes the stored reads', async (t) => {
  const { open } = await site.visitor(t);
  await putExperiment('consent', 'device');
  const page = await start(
    await open('/bare'),
    { targetingKey: 'forget-me', device: 'd' },
    STORAGE,
  );
  await page.evaluate('read(), provider.setConsent(false), provider.flush()');
  await reload(page, ADA, STORAGE);
  assert.doesNotMatch(await storedText(page), /forget-me/);
});

test('an outcome before the provider is ready is kept', async (t) => {
  const page = await (await site.visitor(t)).open('/bare');
  await page.evaluate(
    `create({ url: '${NODE_URL}' }); provider.track('purchase'); start({ targetingKey: 'early' }); provider.track('purchase')`,
  );
  await until(async () => (await events('early')).length === 2);
});

test('with initial values, the SDK is ready in the same task', async (t) => {
  const page = await (await site.visitor(t)).open('/bare');
  await server.waitFor((await putFlag(FLAG, FOR_ADA)).version);
  await page.evaluate(`create({ url: '${NODE_URL}', initial: ${server.browserFlags('ada')} })`);
  assert.equal(
    await page.evaluate('start({ targetingKey: "ada" }), read()'),
    'true TARGETING_MATCH',
  );
});

/** The option `initial` of a page that is rendered now. */
async function initialAfter(write) {
  await server.waitFor((await write).version);
  return `initial: ${server.browserFlags('ada')}`;
}

test('a cached page does not undo a stored kill switch during an outage', async (t) => {
  const { open } = await site.visitor(t);
  const cached = `${STORAGE}, ${await initialAfter(putFlag(FLAG))}`;
  await disable();
  const page = await start(await open('/bare'), ADA, STORAGE);
  await page.evaluate('provider.flush()');
  site.proxy.set('502');

  await reload(page, ADA, cached);
  await page.waitForFunction('flags.providerStatus === "STALE"');
  assert.equal(await page.evaluate('read()'), 'false STALE');
  await reload(page, ADA, STORAGE);
  assert.equal(await page.evaluate('read()'), 'false STALE');
});

for (const [name, context] of [
  ['its context', ADA],
  ['another context', { targetingKey: 'bob' }],
]) {
  test(`a cached page renders first, and then takes a kill switch stored for ${name}`, async (t) => {
    const { open } = await site.visitor(t);
    const cached = `${STORAGE}, ${await initialAfter(putFlag(FLAG))}`;
    await disable();
    const page = await start(await open('/bare'), context, STORAGE);
    await page.evaluate('provider.flush()');
    site.proxy.set('silent');

    await reload(page, ADA, cached);
    assert.equal(await page.evaluate('read()'), 'true STATIC');
    // The reason shows that this does not wait for the request to fail.
    await reads(page, 'false DISABLED');
  });
}

test('a page that is newer than the stored values keeps its own, and does not store them', async (t) => {
  const page = await start(await (await site.visitor(t)).open('/bare'), ADA, STORAGE);
  await page.evaluate('provider.flush()');
  const storedValues = 'Object.entries(localStorage).find(([key]) => key.endsWith("/values"))';
  const before = await page.evaluate(storedValues);
  const newer = `${STORAGE}, ${await initialAfter(disable())}`;
  site.proxy.set('502');

  await reload(page, ADA, newer);
  await page.waitForFunction('flags.providerStatus === "STALE"');
  assert.equal(await page.evaluate('read()'), 'false STALE');
  assert.deepEqual(await page.evaluate(storedValues), before);
});

test('a server gets a client per request, and no provider', async () => {
  await server.waitFor((await putFlag(FLAG, FOR_ADA)).version);
  const [ada, bob] = ['ada', 'bob'].map((user) =>
    renderClient(JSON.parse(server.browserFlags(user))),
  );
  assert.deepEqual(
    [ada.getBooleanValue(FLAG, false), bob.getBooleanValue(FLAG, true)],
    [true, false],
  );
  assert.equal(ada.getStringDetails(FLAG, '').errorCode, 'TYPE_MISMATCH');
  assert.equal(renderClient(null).getBooleanDetails(FLAG, true).errorCode, 'PROVIDER_NOT_READY');
  await assert.rejects(
    new PennonWebProvider({ url: NODE_URL, environment: 'production' }).initialize(),
    /use renderClient/,
  );
});

test('a page returns from the back/forward cache with current values', async (t) => {
  const page = await (await site.visitor(t)).open('/main');
  await sees(page, 'New');
  await until(() => requests('GET stream 200') === 1);
  await page.goto('/main?user=other');
  await sees(page, 'New');
  await until(() => requests('GET stream 200') === 2);
  await disable();
  await sees(page, 'Old');
  // Playwright does not follow a restored page.
  const session = await page.context().newCDPSession(page);
  const shown = async () =>
    (await session.send('Runtime.evaluate', { expression: 'shown.join()' })).result.value;
  await page.evaluate('history.back()');
  await until(() => requests('GET stream 200') === 3);
  await until(async () => (await shown()).endsWith('Old checkout'));
  assert.equal(await shown(), 'New checkout,Old checkout', 'the page was loaded again');
  await putFlag(FLAG);
  await until(async () => (await shown()).endsWith('New checkout'));
});

test('a polling page opens no stream, sends its ETag, and needs one preflight for it', async (t) => {
  const page = await start(
    await (await site.visitor(t)).open('/bare'),
    ADA,
    'pollIntervalMs: 1000',
  );
  await until(() => requests('POST flags 304') >= 4);
  assert.equal(site.proxy.log.filter((line) => line.startsWith('OPTIONS flags')).length, 2);
  assert.equal(await page.evaluate('read()'), 'true STATIC');
  await disable();
  await reads(page, 'false DISABLED');
  assert.equal(requests('GET stream 200'), 0);
});

test('a 304 gives a new subject its values', async (t) => {
  const { open } = await site.visitor(t);
  await putFlag(FLAG, FOR_ADA);
  const page = await start(await open('/bare'), { targetingKey: 'bob' }, 'pollIntervalMs: 600000');
  await setContext(page, { targetingKey: 'cy' });
  assert.deepEqual(
    [await page.evaluate('read()'), requests('POST flags 304')],
    ['false DEFAULT', 1],
  );
});

test('stored values are served only during an outage, and only to their context', async (t) => {
  const { open } = await site.visitor(t);
  await putFlag(FLAG, FOR_ADA);
  await putFlag('killed', { enabled: false });
  await putFlag('strict', {}, { on_stale: 'default' });
  const all = '[read(), read("killed", true), read("strict")]';
  const page = await start(await open('/bare'), ADA, STORAGE);
  site.proxy.set('502');
  await reload(page, { targetingKey: 'bob' }, STORAGE);
  assert.deepEqual(await page.evaluate(all), ['false ERROR', 'false STALE', 'false STALE']);
  await reload(page, ADA, STORAGE);
  assert.deepEqual(await page.evaluate(all), ['true STALE', 'false STALE', 'false STALE']);
  await page.waitForFunction('flags.providerStatus === "STALE"');
  await page.reload();
  await disable();
  site.proxy.set('open');
  await start(page, ADA, STORAGE);
  assert.equal(await page.evaluate('read()'), 'false DISABLED');
});

test('the storage of 0.5.0 is readable', async (t) => {
  const page = await (await site.visitor(t)).open('/bare');
  const { version } = await putExperiment('frozen', 'device');
  const context = { targetingKey: 'frozen', device: 'd' };
  const stored = {
    [`production:${BROWSER_TOKEN.slice(-8)}/values`]: {
      context: JSON.stringify(context),
      flags: [{ key: 'old', reason: 'SPLIT', variant: 'on', metadata: {}, value: true }],
      version,
    },
    'production/reads': {
      [FLAG]: {
        context: { targetingKey: 'anon', device: 'd' },
        flag: FLAG,
        variant: 'on',
        experiment: 'frozen',
        version,
        at: Date.now(),
      },
    },
  };
  for (const [name, value] of Object.entries(stored)) {
    const key = `pennon:${name}`;
    await page.evaluate((entry) => localStorage.setItem(...entry), [key, JSON.stringify(value)]);
  }
  site.proxy.set('502');
  await start(page, context, STORAGE);
  assert.equal(await page.evaluate('read("old")'), 'true STALE');
  site.proxy.set('open');
  await until(async () =>
    (await events('frozen')).some(({ experiment }) => experiment === 'frozen'),
  );
});

for (const getItem of [
  '"{"',
  '"null"',
  '\'{"flags":7,"a":null}\'',
  'Promise.reject(new Error("blocked"))',
]) {
  test(`a full storage that returns ${getItem} does no harm`, async (t) => {
    const page = await (await site.visitor(t)).open('/bare');
    const errors = [];
    page.on('pageerror', (error) => errors.push(error));
    site.proxy.set('502');
    await start(
      page,
      ADA,
      `storage: { getItem: () => ${getItem}, setItem() { throw new Error('full'); } }`,
    );
    site.proxy.set('open');
    await reads(page, 'true STATIC');
    assert.deepEqual(errors, []);
  });
}

test('exposures wait for consent', async (t) => {
  const { open } = await site.visitor(t);
  await putExperiment('consent', 'device');
  const page = await start(
    await open('/bare'),
    { targetingKey: 'shy', device: 'd' },
    `consent: false, ${STORAGE}`,
  );
  assert.equal(await page.evaluate('read()'), 'true SPLIT');
  assert.deepEqual(await exposuresAfterPurchase(page, 'shy'), []);
  assert.doesNotMatch(await page.evaluate('Object.keys(localStorage).join()'), /reads/);
  await page.evaluate('provider.setConsent(true)');
  await until(async () => (await events('shy')).some(({ experiment }) => experiment === 'consent'));
  await page.evaluate('provider.setConsent(false)');
  await setContext(page, { targetingKey: 'withdrawn', device: 'd' });
  await page.evaluate('read()');
  assert.deepEqual(await exposuresAfterPurchase(page, 'withdrawn'), []);
});

test('a module worker streams and records', async (t) => {
  const page = await (await site.visitor(t)).open('/bare');
  await putExperiment('worker', 'device');
  const [worker] = await Promise.all([
    page.waitForEvent('worker'),
    page.evaluate('window.worker = new Worker("/bare.js", { type: "module" })'),
  ]);
  await until(() => worker.evaluate('"start" in globalThis'));
  await start(worker, { targetingKey: 'worker', device: 'd' });
  assert.equal(await worker.evaluate('read()'), 'true SPLIT');
  assert.deepEqual(await exposuresAfterPurchase(worker, 'worker'), ['worker d']);
  await until(() => requests('GET stream 200') === 1);
  await disable();
  await reads(worker, 'false DISABLED');
});

test('with the globals of React Native, values and purchases survive restarts while offline', async (t) => {
  await site.visitor(t);
  const disk = new Map();
  const storage = {
    getItem: async (key) => disk.get(key) ?? null,
    setItem: (key, value) => sleep(200).then(() => disk.set(key, value)),
  };
  let running;
  t.after(() => (running = undefined));
  /** Kills the app that ran before. */
  const launch = () => {
    const app = createContext({
      fetch,
      AbortController,
      clearTimeout,
      console,
      storage,
      navigator: { product: 'ReactNative' },
      setTimeout: (callback, ms) => setTimeout(() => running === app && callback(), ms).unref(),
    });
    running = app;
    runInContext(`window = globalThis; ${script}`, app);
    return start(
      { evaluate: (code) => runInContext(code, app) },
      { targetingKey: 'phone' },
      'storage',
    );
  };
  assert.equal((await launch()).evaluate('read()'), 'true STATIC');
  await until(() => disk.size > 0);
  site.proxy.set('502');
  const offline = await launch();
  assert.equal(offline.evaluate('read()'), 'true STALE');
  await offline.evaluate('provider.track("purchase"), provider.flush()');
  assert.match([...disk.values()].join(), /purchase/);
  const flushed = [...disk.values()].join();
  await launch();
  await until(() => [...disk.values()].join() !== flushed);
  site.proxy.set('open');
  const online = await launch();
  await until(async () => (await events('phone')).length === 1);
  await disable();
  await reads(online, 'false DISABLED');
});

test('odd attributes match rules, and never undo a kill switch', async (t) => {
  const sent = {
    id: 7,
    big: '9007199254740993',
    roles: 'admin',
    'seats.1': 'a',
    'org.plan': 'pro',
    price: '149.90',
    day: '1970-01-02T00:00:00.000Z',
  };
  const when = Object.entries(sent).map(([attribute, value]) => ({
    attribute,
    op: 'in',
    values: [value],
  }));
  const page = await (await site.visitor(t)).open('/bare');
  await putFlag(FLAG, { rules: [{ when, serve: { variant: 'on' } }], default: { variant: 'off' } });
  await page.evaluate(`
    const org = { plan: 'pro' };
    org.self = org;
    create({ url: '${site.proxy.url}' });
    start({ targetingKey: 'ada', id: 7n, big: 2n ** 53n + 1n, roles: new Set(['admin']), seats: new Map([[1, 'a']]), org,
      price: { toJSON: () => '149.90' }, day: new Date(86400000) })`);
  await reads(page, 'true TARGETING_MATCH');
  await disable();
  await until(async () => (await page.evaluate(`read('${FLAG}', true)`)) === 'false DISABLED');
});
