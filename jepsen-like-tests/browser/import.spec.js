// The import form.

import { expect } from '@playwright/test';
import { put } from './cluster.js';
import { test } from './fixtures.js';

const flag = (defaultVariant, targeting = {}) => ({
  state: 'ENABLED',
  variants: { a: 'Köln', b: 'B' },
  defaultVariant,
  targeting,
});

const upload = (ui, buffer) =>
  ui.field('File').setInputFiles({ name: 'flags.json', mimeType: 'application/json', buffer });

/** As PowerShell saves it. */
const utf16 = (flags) => Buffer.from(`\ufeff${JSON.stringify({ flags })}`, 'utf16le');

test('preview, import and import again', async ({ page, ui, cluster }) => {
  await cluster.write(put('environment', 'staging', {}));
  await ui.open('import');
  await upload(ui, utf16({ city: flag('a') }));
  await ui.click('Preview');
  await expect(page.getByRole('alert')).toContainText('Choose flagd as the vendor');
  await ui.choose('Vendor', 'flagd');
  await upload(ui, Buffer.from('{"flags": '));
  await ui.click('Preview');
  await expect(page.getByRole('alert')).toContainText('line 1');
  // Without a byte order mark, UTF-16 is not guessed.
  await upload(ui, utf16({ city: flag('a') }).subarray(2));
  await ui.click('Preview');
  await expect(page.getByRole('alert')).toContainText('save it as UTF-8');

  const refused = { sum: flag('a', { '+': [{ var: 'x' }, 1] }), '<img src=x>': flag('a') };
  await upload(ui, utf16({ city: flag('a'), theme: flag('a'), ...refused }));
  await ui.leaveAndReturn();
  await ui.click('Preview');
  await ui.sees('4 flags: 2 exact, 2 refused');
  await expect(page.getByRole('cell', { name: '<img src=x>', exact: true })).toBeVisible();
  await ui.inspect('import');
  expect((await cluster.call('flags')).items).toEqual([]);

  await ui.click('Import');
  await ui.confirm('Import');
  await ui.sees('Nothing to change.');
  expect((await cluster.evaluate('u', {}, 'city')).value).toBe('Köln');

  await upload(ui, utf16({ city: flag('b'), theme: flag('b'), ...refused }));
  await expect(page.getByText('Nothing to change.')).toHaveCount(0);
  await ui.click('Preview');
  await ui.click('Import');
  await cluster.call('environments/staging/flags/city:disable', {});
  await page.getByRole('dialog').getByRole('button', { name: 'Import', exact: true }).click();
  await expect(page.getByRole('dialog').getByRole('alert')).toBeVisible();
  expect(await cluster.variant('u', {}, 'theme')).toBe('a');

  await ui.click('Cancel');
  await ui.sees('3 objects may still differ from the vendor');
  await ui.inspect('import-held');
  await ui.click('Import');
  await ui.confirm('Import');
  expect(await cluster.variant('u', {}, 'theme')).toBe('b');
  expect((await cluster.evaluate('u', {}, 'city')).reason).toBe('DISABLED');

  await cluster.write(put('environment', 'staging', { require_approval: true }));
  await upload(ui, utf16({ city: flag('b'), theme: flag('a') }));
  await ui.click('Preview');
  await ui.sees('Changes in staging require approval');
});
