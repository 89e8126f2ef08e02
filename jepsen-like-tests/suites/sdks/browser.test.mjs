// docs/examples/web in Chromium. test_ofrep.py starts the nodes, which allow the origin localhost:$PORT.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { test } from 'node:test';
import { buildSync } from 'esbuild';
import { chromium } from 'playwright-core';

const { PENNON_URL, PENNON_TOKEN, ADMIN_TOKEN, PORT, CHROMIUM } = process.env;
const base = `${PENNON_URL}/v1/environments/production`;

test('a kill switch reaches the page without polling', async (t) => {
  const [bundle] = buildSync({ entryPoints: [`${import.meta.dirname}/../examples/web/main.js`], bundle: true, format: 'esm', write: false }).outputFiles;
  const server = createServer((request, response) => {
    const isScript = request.url === '/main.js';
    response.setHeader('content-type', isScript ? 'text/javascript' : 'text/html');
    response.end(isScript ? bundle.text : `<body data-base-url="${base}" data-token="${PENNON_TOKEN}"><script type="module" src="/main.js"></script>`);
  }).listen(PORT, '127.0.0.1');
  t.after(() => server.close());
  await once(server, 'listening');
  const browser = await chromium.launch({ executablePath: CHROMIUM });
  t.after(() => browser.close());
  const page = await browser.newPage();
  const fetches = [];
  page.on('request', (request) => request.method() === 'POST' && fetches.push(new URL(request.url()).searchParams.get('flagConfigEtag')));

  // The stream's first event causes one conditional request.
  const confirmed = page.waitForResponse((response) => response.status() === 304);
  await page.goto(`http://localhost:${PORT}`);
  await page.getByText('New checkout').waitFor();
  await confirmed;
  const disabled = await fetch(`${base}/flags/checkout.new-ui:disable`, { method: 'POST', headers: { 'x-api-key': ADMIN_TOKEN } });
  await page.getByText('Old checkout').waitFor();
  assert.equal(fetches.at(-1), disabled.headers.get('pennon-version'));
  assert.deepEqual(fetches.filter((etag) => etag === null), [null], 'an event caused every request but the first');

  // The example's default is false. Only another off value shows that the provider uses it.
  const inverted = await fetch(`${PENNON_URL}/v1/flags/checkout.new-ui`, {
    method: 'PUT',
    headers: { 'x-api-key': ADMIN_TOKEN, 'content-type': 'application/json', 'if-match': '*' },
    body: JSON.stringify({ type: 'boolean', variants: { on: true, off: false }, off_variant: 'on' }),
  });
  assert.equal(inverted.status, 200);
  await page.getByText('New checkout').waitFor();

  const status = (path, token, body) => page.evaluate(
    ([url, options]) => fetch(url, options).then((response) => response.status, () => 'blocked'),
    [`${base}/${path}`, { method: body ? 'POST' : 'GET', headers: { 'x-api-key': token, 'content-type': 'application/json' }, body: JSON.stringify(body) }],
  );
  assert.equal(await status('events', PENNON_TOKEN, { events: [{ id: 'e1', metric: 'purchase', subject_key: 'user-42' }] }), 200);
  assert.equal(await status('ofrep/v1/evaluate/flags', 'wrong', {}), 401);
  for (const path of ['snapshot', 'stream', 'policies']) assert.equal(await status(path, ADMIN_TOKEN), 'blocked', path);

  await page.goto(`http://127.0.0.1:${PORT}`);
  assert.equal(await status('ofrep/v1/evaluate/flags', PENNON_TOKEN, {}), 'blocked');
});
