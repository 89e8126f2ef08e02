// docs/examples/web/nextjs, which test_web.py has built in APP.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { after, test } from 'node:test';
import { chromium } from 'playwright-core';
import {
  BROWSER_TOKEN,
  CHROMIUM,
  disable,
  events,
  FLAG,
  listen,
  newVisitor,
  NODE_URL,
  PORT,
  putFlag,
  sees,
  until,
} from './site.mjs';

const { APP, SERVER_TOKEN } = process.env;
const SITE = `http://localhost:${PORT}`;
await putFlag(
  FLAG,
  { targets: [{ variant: 'on', subjects: ['vip'] }], default: { variant: 'off' } },
  { track: true },
);

const answer = (response) => response.end('One teapot');
let onQuery = answer;
const carts = await listen(0, (_, response) => onQuery(response));
const env = {
  ...process.env,
  CART_URL: `http://127.0.0.1:${carts.address().port}`,
  PENNON_URL: NODE_URL,
  PENNON_ENV: 'production',
  PENNON_TOKEN: SERVER_TOKEN,
  PENNON_BROWSER_TOKEN: BROWSER_TOKEN,
};
const next = spawn('node_modules/.bin/next', ['start', '--hostname', 'localhost'], {
  cwd: APP,
  env,
  stdio: ['ignore', 2, 2],
});
process.on('exit', () => next.kill('SIGKILL'));
next.unref();
await until(() =>
  fetch(`${SITE}/thanks`).then(
    ({ ok }) => ok,
    () => false,
  ),
);
const browser = await chromium.launch({ executablePath: CHROMIUM });
after(() => Promise.all([browser.close(), carts.close().closeAllConnections()]));

async function visit(t, user) {
  const { context } = await newVisitor(browser, t);
  if (user) await context.addCookies([{ name: 'user', value: user, url: SITE }]);
  const problems = [];
  context.on('weberror', (error) => problems.push(error.error()));
  context.on(
    'console',
    (message) => message.location().url.endsWith('favicon.ico') || problems.push(message.text()),
  );
  const page = await context.newPage();
  return { page, problems, response: await page.goto('/', { waitUntil: 'commit' }) };
}

/** Only a component that has hydrated reports its read. */
const hasHydrated = (user) => until(async () => (await events(user)).length > 0);

test('two concurrent visitors each get their own variant in a slow child, without flicker', async (t) => {
  const queries = [];
  onQuery = (response) => queries.push(response);
  const visits = {};
  for (const user of ['bob', 'vip']) {
    visits[user] = await visit(t, user);
    await visits[user].page.getByText('Loading the cart').waitFor();
  }
  await until(() => queries.length === 2);
  onQuery = answer;
  queries.forEach(answer);
  for (const [user, text] of [
    ['bob', 'Old checkout'],
    ['vip', 'New checkout'],
  ]) {
    const { page, problems, response } = visits[user];
    const html = await response.text();
    assert.deepEqual(html.match(/\w+ checkout/g), [text]);
    assert.ok(!html.includes(SERVER_TOKEN));
    await hasHydrated(user);
    await page.screenshot({ path: `${APP}/${user}.png` });
    assert.deepEqual([await page.evaluate('shown'), problems], [[text], []]);
  }
});

test('a new visitor logs in, gets a kill switch and buys', async (t) => {
  const { page, problems } = await visit(t);
  await sees(page, 'Old');
  const [device] = await page.context().cookies();
  await hasHydrated(device.value);
  await page.getByLabel('User').fill('vip');
  await page.getByText('Log in').click();
  await sees(page, 'New');
  await disable();
  await sees(page, 'Old');
  assert.deepEqual(
    [await page.evaluate('shown'), problems],
    [['Old checkout', 'New checkout', 'Old checkout'], []],
  );
  await page.click('button');
  await until(async () => (await events('vip')).filter(({ metric }) => metric).length === 1);
});

test('an order counts once, however often its page is loaded', async (t) => {
  const { page } = await visit(t, 'buyer');
  const reported = () =>
    page.waitForResponse((response) => response.request().postData()?.includes('"metric"'));
  await Promise.all([reported(), page.click('button')]);
  await Promise.all([reported(), page.reload()]);
  assert.equal((await events('buyer')).filter(({ metric }) => metric).length, 1);
});

test('after a logout, the device is the key', async (t) => {
  const { page } = await visit(t, 'leaver');
  const evaluated = (isWanted) =>
    page.waitForRequest(
      (request) => request.url().endsWith('/flags') && isWanted(request.postDataJSON().context),
    );
  await evaluated(() => true);
  const [request] = await Promise.all([
    evaluated(({ targetingKey }) => targetingKey !== 'leaver'),
    page.getByText('Log out').click(),
  ]);
  const { targetingKey, device } = request.postDataJSON().context;
  assert.equal(targetingKey, device);
});
