// Canaries, value schemas and the manifest.

import { readFileSync } from 'node:fs';
import { expect } from '@playwright/test';
import { put } from './cluster.js';
import { test as base } from './fixtures.js';

const test = base.extend({
  async cluster({ cluster }, use) {
    await expect
      .poll(async () => (await cluster.call('cluster')).feature_level)
      .toBeGreaterThanOrEqual(14);
    await cluster.furnish();
    await use(cluster);
  },
});

test('a rollout with a canary says what it waits for', async ({ page, ui }) => {
  await ui.open('flags/checkout/releases');
  await page.getByLabel('Canary', { exact: true }).selectOption('each');
  await ui.inspect('start-canary');
  await ui.click('Start rollout');
  await ui.sees('on 1 canary host of each service');
  await ui.confirm('Start');
  await expect(page.locator('.ramp [aria-current] span')).toHaveText('Canary');
  await ui.sees('waiting for clients to report which hosts read the flag');
  await ui.inspect('canary');
  await ui.click('Advance');
  await ui.sees('so nothing was tested');
});

test('a schema refuses a value that violates it', async ({ page, ui, cluster }) => {
  await cluster.write(
    put('flag', 'pool', { type: 'object', variants: { std: { size: 200 } }, off_variant: 'std' }),
  );
  await ui.open('flags/pool/variants');
  await page.getByText('Schema', { exact: true }).click();
  await ui.fill('JSON Schema', '{"properties": {"size": {"type": "integer"}}}');
  await ui.save();
  await ui.fill('Value', '{"size": "200"}');
  await ui.click('Review and save');
  await ui.sees('violates the schema: "200" is not of type "integer"');
  await ui.inspect('schema');
});

test('the manifest can be downloaded', async ({ page, ui }) => {
  await ui.open('flags');
  const download = page.waitForEvent('download');
  await ui.pick('Download OpenFeature manifest');
  const { flags } = JSON.parse(readFileSync(await (await download).path(), 'utf8'));
  expect(flags.checkout).toEqual({
    flagType: 'boolean',
    defaultValue: false,
    description: 'One-page checkout',
  });
});
