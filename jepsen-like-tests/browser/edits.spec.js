// Edits that span several objects, unsaved input, and links that lead nowhere.

import { expect } from '@playwright/test';
import { BOOLEAN, put } from './cluster.js';
import { test } from './fixtures.js';

test('a variant is renamed, and a flag deleted, together with the policies', async ({
  page,
  ui,
  cluster,
}) => {
  await cluster.furnish();
  const weights = [
    { variant: 'on', weight: 1 },
    { variant: 'off', weight: 1 },
  ];
  await cluster.call('changes?reason=test', [
    put('policy', 'checkout', {
      enabled: true,
      targets: [{ variant: 'on', subjects: ['ada'] }],
      default: { rollout: { weights } },
    }),
    put('policy', 'checkout', { enabled: true, default: { variant: 'on' } }, 'production'),
    put('flag', 'wallet', BOOLEAN),
    put('policy', 'wallet', {
      enabled: true,
      prerequisites: [{ flag: 'checkout', variants: ['on'] }],
      default: { variant: 'on' },
    }),
  ]);
  const keys = ['ada', ...Array.from({ length: 20 }, (_, n) => `u${n}`)];
  const values = () =>
    Promise.all(
      ['checkout', 'wallet'].flatMap((flag) =>
        keys.map(async (key) => (await cluster.evaluate(key, {}, flag)).value),
      ),
    );
  const before = await values();
  const dialog = page.getByRole('dialog');
  await ui.open('flags/checkout/variants');
  await page.getByLabel('Remove variant').first().click();
  await ui.click('Review and save');
  await ui.sees(
    'The variant on cannot be removed: the targeting of checkout in production, checkout in staging, wallet in staging',
  );
  await ui.click('Discard');
  await expect(page.getByRole('alert')).toHaveCount(0);
  // Two names can be swapped.
  const names = page.getByLabel('Name', { exact: true });
  await names.first().fill('off');
  await names.last().fill('on');
  await expect(page.locator('main input:invalid')).toHaveCount(0);
  await ui.click('Discard');
  await page.locator('.tabs').getByRole('link', { name: 'Targeting' }).click();
  await ui.fill('Subject keys', 'ada\neve');
  await page.locator('.tabs').getByRole('link', { name: 'Variants' }).click();
  await names.first().fill('enabled');
  await ui.click('Review and save');
  await ui.sees('This renames on to enabled, with 3 policy edits.');
  await ui.inspect('rename');
  await ui.fill('Reason', 'clearer');
  await ui.confirm();
  expect(await cluster.variant('u', {}, 'checkout', 'production')).toBe('enabled');
  expect(await values()).toEqual(before);
  await page.locator('.tabs').getByRole('link', { name: 'Targeting' }).click();
  await expect(ui.field('Subject keys')).toHaveValue('ada\neve');
  await expect(ui.field('Variant')).toHaveValue('enabled');
  await ui.click('Review and save');
  await expect(dialog.locator('ins')).toHaveText([/eve/]);
  await ui.click('Cancel');
  await ui.click('Discard');

  await ui.pick('Delete flag');
  await expect(page.locator('main .problem')).toContainText('wallet');
  await ui.inspect('delete-refused');
  await cluster.write({ op: 'delete', kind: 'policy', environment: 'staging', key: 'wallet' });
  await ui.pick('Delete flag');
  await expect(dialog.locator('h3').filter({ hasText: 'checkout' })).toHaveCount(3);
  await expect(dialog.getByRole('button', { name: 'Delete flag' })).toHaveClass('danger');
  await ui.inspect('delete');
  await ui.fill('Reason', 'done');
  await ui.confirm('Delete flag');
  await expect(page.locator('h1')).toHaveText('Flags');
  expect((await cluster.call('flags')).items.map(({ key }) => key)).toEqual(['wallet']);
  expect((await cluster.call('environments/production/policies')).items).toEqual([]);

  await ui.open('history?key=checkout');
  await page.locator('.changes summary').first().click();
  await page
    .getByRole('row', { name: /policy checkout in staging/ })
    .getByRole('button', { name: 'Undo' })
    .click();
  await ui.fill('Reason', 'too early');
  await ui.confirm('Undo');
  expect(await cluster.variant('u', {}, 'checkout', 'production')).toBe('enabled');
});

test('pasted members and invalid drafts survive a tab change', async ({ page, ui, cluster }) => {
  await cluster.furnish();
  await cluster.write(
    put('segment', 'beta', { project: 'shop' }),
    put('flag', 'limits', { type: 'object', variants: { none: {} }, off_variant: 'none' }),
  );
  await cluster.write(put('policy', 'limits', { enabled: true, default: { variant: 'none' } }));
  const leaveAndReturn = async (other, tab) => {
    for (const name of [other, tab]) {
      await page.locator('.tabs').getByRole('link', { name }).click();
      await expect(page.locator('.tabs [aria-current]')).toHaveText(name);
    }
  };
  await ui.open('segments/beta');
  await ui.choose('Action', 'exclude');
  await ui.fill('Subject keys', 'ada\nbob');
  await leaveAndReturn('Usage', 'Members');
  await ui.save();
  expect((await cluster.call('environments/staging/segments/beta')).value).toEqual({
    project: 'shop',
    excluded: ['ada', 'bob'],
  });
  await expect(ui.field('Subject keys')).toHaveValue('');

  await ui.open('flags/checkout/targeting');
  await ui.field('Edit as JSON').check();
  await ui.fill('JSON', '{"enabled": tr');
  await leaveAndReturn('Explain', 'Targeting');
  await expect(page.locator('textarea:invalid')).toHaveValue('{"enabled": tr');
  await ui.sees('Unsaved changes');
  await ui.fill(
    'JSON',
    JSON.stringify({
      enabled: true,
      rules: [{ when: [], serve: { variant: 'gone' } }],
      default: { variant: 'gone' },
    }),
  );
  await ui.click('Review and save');
  await expect(page.locator('.problem :is(p, li)')).toHaveText([
    /^Rule 1: .*"gone"/,
    /^Default rule: /,
  ]);
  await ui.click('Discard');
  await expect(ui.field('JSON')).toHaveValue(/"enabled": true/);

  await ui.open('flags/limits/variants');
  await ui.fill('Value', '{"seats": ');
  await ui.click('Add variant');
  await page.getByLabel('Remove variant').last().click();
  await expect(ui.field('Value')).toHaveValue('{"seats": ');
  await ui.field('Edit as JSON').click();
  await expect(ui.field('Edit as JSON')).not.toBeChecked();
  await leaveAndReturn('Explain', 'Variants');
  await expect(page.locator('textarea:invalid')).toHaveValue('{"seats": ');
  expect(await ui.refusal('Value')).toContain('Enter a JSON object');

  // A variant's name and value change in one save.
  await ui.fill('Value', '{"seats": 3}');
  await ui.fill('Name', 'small');
  await ui.click('Review and save');
  await ui.unfold('Test one subject');
  await ui.click('Evaluate');
  await expect(
    page.locator('dialog table', { hasText: 'limits in staging' }).locator('td'),
  ).toHaveText(['', 'limits in staging', 'none {}', 'small {"seats":3}']);
  await ui.confirm();
  expect(await cluster.evaluate('u', {}, 'limits')).toMatchObject({
    variant: 'small',
    value: { seats: 3 },
  });

  // The policy cannot go back to a name that its flag no longer has.
  await ui.open('history?key=limits');
  await page.locator('.changes summary').first().click();
  await page
    .getByRole('row', { name: /policy limits in staging/ })
    .getByRole('button', { name: 'Undo' })
    .click();
  await expect(page.locator('dialog h3').filter({ hasText: 'limits' })).toHaveText([
    'policy limits in staging',
    'flag limits',
  ]);
});

test('a link to something that does not exist says so', async ({ page, ui, cluster }) => {
  await cluster.furnish();
  await page.goto(`${cluster.url}/console/#/prod/flags`);
  await ui.sees('The environment prod does not exist');
  await expect(page.getByRole('switch')).toHaveCount(0);
  await ui.inspect('unknown-environment');
  await page.getByRole('link', { name: 'Open this page in production' }).click();
  await expect(page.locator('[data-label=production] .switch-in')).toHaveText(['OffNot set up']);
  for (const [place, text] of [
    ['segments/gone', 'This segment does not exist in staging.'],
    ['metrics/gone', 'This metric does not exist.'],
    ['flags/checkout/clients', 'no tab named clients'],
    ['flag', 'no page named flag'],
  ]) {
    await ui.open(place);
    await ui.sees(text);
  }
  await cluster.write(put('environment', 'test', {}));
  await page.goto(`${cluster.url}/console/#/test/environments/test`);
  await ui.pick('Delete environment');
  await ui.confirm('Delete environment');
  await expect(page.locator('h1')).toHaveText('Environments');
});
