// The flag list with 300 flags and six environments.

import { expect } from '@playwright/test';
import { BOOLEAN, put } from './cluster.js';
import { test } from './fixtures.js';

const KEYS = Array.from(
  { length: 300 },
  (_, n) => `billing.account-settings.invoice-download-${100 + n}`,
);
const keysOf = (page) => page.locator('.flag-name a');
const policy = (at, enabled, env) =>
  put('policy', KEYS[at], { enabled, default: { variant: 'on' } }, env);

async function actOn(ui, count, action) {
  for (const key of KEYS.slice(0, count)) await ui.field(`Select ${key}`).check();
  await ui.choose('Action', action);
}

test.use({ viewport: { width: 1366, height: 768 } });

test.beforeEach(async ({ ui, cluster }) => {
  await cluster.write(
    ...['dev', 'preview', 'production', 'production-eu', 'qa', 'staging'].map((key) =>
      put('environment', key, {}),
    ),
    ...KEYS.map((key) => put('flag', key, { ...BOOLEAN, project: 'billing' })),
    policy(0, false),
    policy(1, false),
    policy(250, true, 'qa'),
  );
  await ui.open('flags');
});

test('whole keys and all headers stay in view on a laptop', async ({ page }) => {
  await keysOf(page)
    .nth(40)
    .evaluate((link) => link.scrollIntoView({ block: 'center' }));
  await expect(keysOf(page).nth(40)).toBeInViewport({ ratio: 1 });
  await expect(page.locator('th')).toHaveCount(9);
  for (const header of await page.locator('th button').all())
    await expect(header).toBeInViewport({ ratio: 1 });
});

test('a row has three tab stops', async ({ page, ui }) => {
  await expect(page.locator('tbody tr').first().locator('.status')).toHaveCount(6);
  await ui.field(`Select ${KEYS[0]}`).focus();
  for (const stop of [
    keysOf(page).first(),
    page.getByRole('switch').first(),
    ui.field(`Select ${KEYS[1]}`),
  ]) {
    await page.keyboard.press('Tab');
    await expect(stop).toBeFocused();
  }
});

test('a header sorts all pages, and then reverses them', async ({ page, ui }) => {
  for (const [header, first] of [
    ['qa', 250],
    ['Flag', 0],
    ['Flag', 299],
  ]) {
    await ui.click(header);
    await expect(keysOf(page).first()).toHaveText(KEYS[first]);
  }
  await expect(page.locator('[aria-sort=descending]')).toHaveText('Flag');
});

test('the choice and order of environments outlast a reload', async ({ page, ui }) => {
  await ui.fill('Search', 'download-10');
  await ui.click('Columns');
  await ui.field('Show preview').uncheck();
  await ui.click('Move staging up');
  await expect(page.locator('th').nth(4)).toHaveText('staging');
  await ui.inspect('columns');
  await page.reload();
  await expect(page.locator('th')).toHaveText([
    'Flag',
    'dev',
    'production',
    'production-eu',
    'staging',
    'qa',
    'Project',
    'Reads',
  ]);
  await expect(ui.field('Environment').locator('option').last()).toHaveText('qa');
});

test('Back returns to the same row', async ({ page, ui }) => {
  await ui.click('Next');
  const link = page.getByRole('link', { name: KEYS[80] });
  await link.evaluate((one) => one.scrollIntoView({ block: 'center' }));
  const { y } = await link.boundingBox();
  await link.click();
  await expect(page.locator('h1')).toHaveText(KEYS[80]);
  await page.goBack();
  await expect.poll(async () => Math.abs((await link.boundingBox()).y - y)).toBeLessThan(20);
});

test('several flags are turned on, except those without targeting', async ({ ui, cluster }) => {
  await actOn(ui, 3, 'Turn on');
  await ui.click('Review');
  await ui.sees(`use their own switches: ${KEYS[2]}`);
  await ui.confirm('Turn on');
  expect(
    (await cluster.call('environments/staging/policies')).items.map(({ value }) => value.enabled),
  ).toEqual([true, true]);
});

test('turning on several flags quotes the kill switch that it ends', async ({ ui, cluster }) => {
  await cluster.call(`environments/staging/flags/${KEYS[0]}:disable?reason=INC-3`, {});
  await actOn(ui, 2, 'Turn on');
  await ui.click('Review');
  await ui.sees('INC-3');
  await ui.confirm('Turn on');
  expect((await cluster.call('environments/staging/kill-switches')).items).toEqual([]);
});

test('several flags get a new owner', async ({ ui, cluster }) => {
  await actOn(ui, 2, 'Set owner');
  await ui.fill('New owner', 'ada');
  await ui.click('Review');
  await ui.confirm('Set owner');
  expect((await cluster.call('flags?limit=3')).items.map(({ value }) => value.owner)).toEqual([
    'ada',
    'ada',
    undefined,
  ]);
});
