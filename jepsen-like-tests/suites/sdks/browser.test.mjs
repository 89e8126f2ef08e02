// docs/examples/web in Chromium.

import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { after, test } from 'node:test';
import { gzipSync } from 'node:zlib';
import { Client } from 'pennon';
import {
  ADMIN_TOKEN,
  api,
  BROWSER_TOKEN,
  bundle,
  disable,
  events,
  EXAMPLES,
  FLAG,
  NODE_URL,
  PORT,
  putFlag,
  sees,
  startSite,
  until,
} from './site.mjs';

const { SERVER_TOKEN, GHERKIN, TLS_URL } = process.env;
const VISITORS = Number(process.env.VISITORS ?? 20);

const withSdk = (example) =>
  bundle({
    stdin: {
      resolveDir: EXAMPLES,
      contents: `import './${example}';
  import { OpenFeature } from '@openfeature/web-sdk';
  Object.assign(window, { OpenFeature, flags: OpenFeature.getClient() });`,
    },
  });
const renderer = `${import.meta.dirname}/rendered.mjs`;
writeFileSync(
  renderer,
  bundle({ entryPoints: [`${EXAMPLES}/react/server.jsx`], platform: 'node', packages: 'external' }),
);
const { renderBody } = await import(renderer);
const client = await Client.connect(NODE_URL, { environment: 'production', token: SERVER_TOKEN });
const site = await startSite({
  main: { script: withSdk('main.js') },
  ofrep: { script: withSdk('ofrep.js') },
  react: { script: withSdk('react/browser.jsx'), body: (user) => renderBody(client, user) },
});
after(() => Promise.all([site.close(), client.close()]));

const hasStatus = (page, status) =>
  page.waitForFunction(`window.flags?.providerStatus === '${status}'`);

for (const example of ['main', 'ofrep']) {
  test(`${example}: ten tabs get a kill switch`, async (t) => {
    const { open } = await site.visitor(t);
    const pages = [];
    while (pages.length < 10)
      await sees(pages[pages.push(await open(`/${example}?url=${NODE_URL}`)) - 1], 'New');
    const began = Date.now();
    await disable();
    await Promise.all(pages.map((page) => sees(page, 'Old')));
    t.diagnostic(`after ${Date.now() - began} ms`);
  });

  test(`${example}: a disable during an outage arrives after it`, async (t) => {
    const page = await (await site.visitor(t)).open(`/${example}`);
    await sees(page, 'New');
    site.proxy.set('502');
    await hasStatus(page, 'STALE');
    await disable();
    site.proxy.set('open');
    await sees(page, 'Old');
  });

  test(`${example}: a page that is opened during an outage recovers`, async (t) => {
    const { open } = await site.visitor(t);
    site.proxy.set('502');
    const page = await open(`/${example}`);
    await sees(page, 'Old');
    site.proxy.set('open');
    await sees(page, 'New');
    await hasStatus(page, 'READY');
  });

  test(`${example}: a returning visitor never sees a disabled feature`, async (t) => {
    const page = await (await site.visitor(t)).open(`/${example}`);
    await sees(page, 'New');
    await page.goto('about:blank');
    await disable();
    await page.goto(`/${example}`);
    await hasStatus(page, 'READY');
    assert.deepEqual(await page.evaluate('shown'), ['Old checkout']);
  });
}

test('tabs share one stream, which moves when its tab closes', async (t) => {
  const { context, open } = await site.visitor(t);
  let streams = 0;
  context.on('request', (request) => (streams += request.url().endsWith('/stream')));
  const [first, second] = [await open('/main'), await open('/main')];
  await sees(second, 'New');
  await until(() => streams === 1);
  await first.close();
  await until(() => streams === 2);
  await disable();
  await sees(second, 'Old');
});

test('a hidden tab is current when it returns', async (t) => {
  const page = await (await site.visitor(t)).open('/main');
  await sees(page, 'New');
  const show = (state) =>
    page.evaluate(`Object.defineProperties(document, {
    hidden: { value: ${state === 'hidden'}, configurable: true }, visibilityState: { value: '${state}', configurable: true },
  }).dispatchEvent(new Event('visibilitychange', { bubbles: true }))`);
  await show('hidden');
  await until(async () => (await page.evaluate('navigator.locks.query()')).held.length === 0);
  await disable();
  await show('visible');
  await sees(page, 'Old');
});

test('a silent network makes results stale, and a flag that must not be stale gives the default', async (t) => {
  const { open } = await site.visitor(t);
  await putFlag(FLAG, {}, { on_stale: 'default' });
  const page = await open('/main');
  await sees(page, 'New');
  site.proxy.set('silent');
  await hasStatus(page, 'STALE');
  await sees(page, 'Old');
  site.proxy.set('open');
  await hasStatus(page, 'READY');
  await sees(page, 'New');
});

test('a login never shows the earlier values, even during an outage', async (t) => {
  const { open } = await site.visitor(t);
  await putFlag('killed', { enabled: false });
  await client.waitFor(
    (
      await putFlag(FLAG, {
        targets: [{ variant: 'on', subjects: ['ada', 'cy'] }],
        default: { variant: 'off' },
      })
    ).version,
  );
  const page = await open('/react?user=ada');
  await page.waitForFunction(
    'window.flags?.getBooleanDetails("killed", true).reason === "DISABLED"',
  );
  await sees(page, 'New');
  site.proxy.set('502');
  const read = `OpenFeature.setContext({ targetingKey: 'cy' }), [flags.getBooleanValue('${FLAG}', false), flags.getBooleanValue('killed', true)]`;
  assert.deepEqual(await page.evaluate(read), [false, false]);
  await sees(page, 'Old');
  site.proxy.set('open');
  await sees(page, 'New');
  await page.evaluate(
    'Promise.all(["ada", "bob"].map((targetingKey) => OpenFeature.setContext({ targetingKey })))',
  );
  assert.equal(await page.evaluate(`flags.getBooleanValue('${FLAG}', true)`), false);
});

test('a new attribute keeps the values until a request fails', async (t) => {
  const { open } = await site.visitor(t);
  await putFlag(FLAG, {
    targets: [{ variant: 'on', subjects: ['ada'] }],
    default: { variant: 'off' },
  });
  const page = await open('/main?user=ada');
  await sees(page, 'New');
  site.proxy.set('502');
  const read = `flags.getBooleanValue('${FLAG}', false)`;
  const change = "OpenFeature.setContext({ targetingKey: 'ada', plan: 'pro' })";
  assert.deepEqual(
    await page.evaluate(`(async (changed) => [${read}, (await changed, ${read})])(${change})`),
    [true, false],
  );
  site.proxy.set('open');
});

test('a purchase just before the tab closes survives an outage that nobody has noticed', async (t) => {
  const { open } = await site.visitor(t);
  await putFlag(FLAG, {});
  const page = await open('/main?user=hasty');
  await sees(page, 'New');
  await page.route('**/page-reports', (route) => route.abort());
  await page.evaluate(
    'document.querySelector("button").click(), dispatchEvent(new Event("pagehide"))',
  );
  await page.close();
  await open('/main?user=next');
  await until(async () => (await events('hasty')).some(({ metric }) => metric === 'purchase'));
});

test('a server-rendered page hydrates without flicker, errors or secrets', async (t) => {
  const { context, open } = await site.visitor(t);
  await putFlag(
    'secret',
    {},
    { type: 'string', variants: { on: 'hunter2', off: '' }, server_only: true },
  );
  const banner = '</script><script>window.injected = true</script><!--\u2028';
  await client.waitFor(
    (await putFlag('banner', {}, { type: 'string', variants: { on: banner, off: '' } })).version,
  );
  const problems = [];
  context.on('weberror', (error) => problems.push(error.error()));
  context.on(
    'console',
    (message) => ['error', 'warning'].includes(message.type()) && problems.push(message.text()),
  );
  const refreshed = context.waitForEvent('response', (response) =>
    response.url().endsWith('/evaluate/flags'),
  );
  const page = await open('/react?user=hydrated');
  await refreshed;
  await until(async () => {
    await page.click('button');
    return (await events('hydrated')).length > 0;
  });
  assert.deepEqual(
    await page.evaluate('[shown, window.injected, flags.getStringValue("banner", "")]'),
    [['New checkout'], undefined, banner],
  );
  assert.deepEqual(problems, []);
  assert.doesNotMatch(await page.content(), /hunter2|secret/);
});

test('events of a tab that closes during an outage are sent by the next page', async (t) => {
  const { open } = await site.visitor(t);
  await putFlag(FLAG, {}, { track: true });
  const page = await open('/main?user=unlucky');
  await sees(page, 'New');
  site.proxy.set('502');
  await hasStatus(page, 'STALE');
  await page.click('button');
  await page.goto('about:blank');
  site.proxy.set('open');
  const next = await open('/main?user=next');
  await until(async () => (await events('unlucky')).length === 2);
  await next.waitForFunction('localStorage.length === 0');
});

test('visitors who close their tabs at once give exactly their exposures, purchases and counts', async (t) => {
  const { open } = await site.visitor(t);
  const weights = ['on', 'off'].map((variant) => ({ variant, weight: 1 }));
  await putFlag('unread', {
    rules: [{ when: [], serve: { rollout: { weights, experiment: { key: 'unread' } } } }],
  });
  await api('POST', 'environments/production/experiments/web:start', {
    flag: FLAG,
    control: 'off',
    metrics: ['purchase'],
  });
  const expected = { on: [0, 0], off: [0, 0] };
  for (let n = 0; n < VISITORS; n++) {
    const page = await open(`/main?user=visitor-${n}&url=${NODE_URL}`);
    const group =
      expected[
        (await page.locator('button:not(:empty)').textContent()).startsWith('New') ? 'on' : 'off'
      ];
    group[0]++;
    if (n % 3 === 0) group[1] += await page.evaluate('document.querySelector("button").click(), 1');
    await page.close({ runBeforeUnload: true });
  }
  const counted = async () => {
    const { variants } = await api('GET', 'environments/production/experiments/web/results');
    return Object.fromEntries(
      variants.map(({ variant, subjects, metrics }) => [variant, [subjects, metrics[0].sum]]),
    );
  };
  const total = (groups) =>
    Object.values(groups)
      .flat()
      .reduce((sum, count) => sum + count, 0);
  await until(async () => total(await counted()) >= total(expected));
  assert.deepEqual(await counted(), expected);
  t.diagnostic(JSON.stringify(expected));
  assert.deepEqual(
    (await events('visitor-1')).map((event) => event.flag),
    [FLAG],
  );
  const { items } = await api('GET', 'environments/production/usage');
  assert.equal(items.find(({ key }) => key === FLAG).status, 'used');
  await api('POST', 'environments/production/experiments/web:stop', {});
});

test('the gherkin scenarios pass', async (t) => {
  const { open } = await site.visitor(t);
  const { flags, cases } = JSON.parse(readFileSync(GHERKIN, 'utf8'));
  for (const [key, { config, policy }] of Object.entries(flags)) await putFlag(key, policy, config);
  const page = await open('/main');
  await hasStatus(page, 'READY');
  for (const { type, flag, default: fallback, context, expect } of cases) {
    const getter = { boolean: 'Boolean', string: 'String', object: 'Object' }[type] ?? 'Number';
    const found = await page.evaluate(`OpenFeature.setContext(${JSON.stringify(context)})
      .then(() => flags.get${getter}Details('${flag}', ${JSON.stringify(fallback)}))`);
    const result = { ...found, error_code: found.errorCode, flag_key: found.flagKey };
    for (const field in expect) assert.deepEqual(result[field], expect[field], `${flag}: ${field}`);
  }
});

test('pages get no rules, and other origins nothing', async (t) => {
  const page = await (await site.visitor(t)).open('/main');
  const status = (path, token, body) =>
    page.evaluate(
      ([url, options]) =>
        fetch(url, options).then(
          (response) => response.status,
          () => 'blocked',
        ),
      [
        `${NODE_URL}/v1/environments/production/${path}`,
        {
          method: body ? 'POST' : 'GET',
          headers: { 'x-api-key': token, 'content-type': 'application/json' },
          body: JSON.stringify(body),
        },
      ],
    );
  assert.equal(
    await status('events', BROWSER_TOKEN, {
      events: [{ id: 'e1', metric: 'purchase', subject_key: 'user-42' }],
    }),
    200,
  );
  assert.equal(await status('ofrep/v1/evaluate/flags', 'wrong', {}), 401);
  for (const path of ['snapshot', 'stream', 'policies'])
    assert.equal(await status(path, ADMIN_TOKEN), 'blocked', path);
  await page.goto(`http://127.0.0.1:${PORT}/main`);
  assert.equal(await status('ofrep/v1/evaluate/flags', BROWSER_TOKEN, {}), 'blocked');
});

test('with TLS, a browser uses HTTP/2, and ten streams leave room for a request', async (t) => {
  const page = await (await site.visitor(t)).open(`${TLS_URL}/console/`);
  const statuses = await page.evaluate(`Promise.all([...Array(10).fill('/ofrep/v1/stream'), ''].map(
    (path) => fetch('/v1/environments/production' + path, { cache: 'no-store' }).then((response) => response.status)))`);
  assert.deepEqual(statuses, Array(11).fill(200));
  assert.equal(
    await page.evaluate('performance.getEntriesByType("navigation")[0].nextHopProtocol'),
    'h2',
  );
});

test('pennon/web has at most 7 KB and no WebAssembly', (t) => {
  const code = bundle({
    stdin: { resolveDir: EXAMPLES, contents: "export * from 'pennon/web'" },
    minify: true,
    external: ['@openfeature/*'],
  });
  t.diagnostic(`${gzipSync(code).length} bytes gzipped`);
  assert.ok(gzipSync(code).length <= 7000 && !code.includes('WebAssembly'));
});
