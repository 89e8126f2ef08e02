// How a rule reads, and what its controls do.

import { expect } from '@playwright/test';
import { BOOLEAN, put } from './cluster.js';
import { test } from './fixtures.js';

const GERMANS = [{ attribute: 'country', op: 'in', values: ['DE'] }];
const ON = { variant: 'on' };
const split = (on, more) => ({
  rollout: {
    weights: [
      { variant: 'off', weight: 100 - on },
      { variant: 'on', weight: on },
    ],
    bucket_by: 'org',
    salt: 'pepper',
    ...more,
  },
});
const policy = (rules, env) =>
  put('policy', 'checkout', { enabled: true, rules, default: { variant: 'off' } }, env);
const savedRules = async (cluster, env = 'staging') =>
  (await cluster.call(`environments/${env}/policies/checkout`)).value.rules;

async function edit(ui, cluster, ...rules) {
  await cluster.write(policy(rules));
  await ui.open('flags/checkout/targeting');
  await ui.openRules();
}

test.use({ timezoneId: 'Europe/Berlin', viewport: { width: 1366, height: 768 } });

test.beforeEach(({ cluster }) => cluster.furnish());

test('a rule reads the same in the editor, the review, the overview and the history', async ({
  page,
  ui,
  cluster,
}) => {
  const sentence =
    '<i>pilot</i>If country is DE and zip is not 01067 or 10115, serve 75% false and 25% true, split by org';
  await edit(ui, cluster, { id: '<i>pilot</i>', when: GERMANS, serve: split(25) });
  await ui.click('Add condition');
  await ui.fill('Attribute', 'zip');
  await ui.choose('Operator', 'is not');
  await ui.fill('Values', '01067, 10115');
  await expect(page.locator('.sentence')).toHaveText(sentence);
  await ui.click('Review and save');
  await expect(page.locator('dialog ins')).toHaveText(`Rule 1 ${sentence}`);
  await ui.confirm();
  await ui.open('flags/checkout');
  await expect(page.locator('.sentences li').first()).toHaveText(sentence);
  await page.locator('.story summary').first().click();
  await expect(page.locator('ins')).toHaveText(`Rule 1 ${sentence}`);
});

test('a saved rule is a sentence until it is opened, and again once it is saved', async ({
  page,
  ui,
  cluster,
}) => {
  await cluster.write(policy([{ when: GERMANS, serve: ON }]));
  await ui.open('flags/checkout/targeting');
  await expect(page.locator('.sentence')).toHaveText('If country is DE, serve true');
  await expect(ui.field('Values')).toBeHidden();
  await ui.inspect('closed-rule');
  await ui.unfold('Edit');
  await ui.fill('Values', 'AT');
  await ui.leaveAndReturn();
  await expect(ui.field('Values')).toBeVisible();
  await ui.save();
  await expect(page.locator('.sentence')).toHaveText('If country is AT, serve true');
  await expect(ui.field('Values')).toBeHidden();
});

test('a closed rule opens to show its invalid field', async ({ ui, cluster }) => {
  await edit(ui, cluster, { when: GERMANS, serve: ON });
  await ui.fill('Attribute', '');
  await ui.unfold('Edit');
  await ui.click('Review and save');
  await expect(ui.field('Attribute')).toBeFocused();
});

test('a refusal recommends an operator by its name in the menu', async ({ page, ui, cluster }) => {
  await edit(ui, cluster, {
    when: [{ attribute: 'app_version', op: 'gte', values: [2] }],
    serve: ON,
  });
  await ui.fill('Values', '2.10.1');
  await ui.click('Review and save');
  await expect(page.locator('.problem')).toContainText('for versions use "is a version ≥"');
});

test('a subject that is added to an earlier list moves there', async ({ page, ui, cluster }) => {
  const targets = [
    { variant: 'on', subjects: ['ada'] },
    { variant: 'off', subjects: ['acme', 'bob'] },
  ];
  await cluster.write(
    put('policy', 'checkout', { enabled: true, targets, default: { variant: 'off' } }),
  );
  await ui.open('flags/checkout/targeting');
  await page.getByLabel('Subject keys').first().fill('ada\nacme');
  await ui.save();
  expect((await cluster.call('environments/staging/policies/checkout')).value.targets).toEqual([
    { variant: 'on', subjects: ['ada', 'acme'] },
    { variant: 'off', subjects: ['bob'] },
  ]);
});

test('a growing share is reviewed in one sentence, without a table', async ({
  page,
  ui,
  cluster,
}) => {
  await cluster.write(
    put('policy', 'checkout', { enabled: true, default: split(10, { bucket_by: undefined }) }),
  );
  await ui.open('flags/checkout/targeting');
  await ui.fill('true %', '50');
  await ui.click('Review and save');
  await expect(page.locator('dialog .lead')).toHaveText(
    'Goes from 10% to 50% of users. Nobody loses it.',
  );
  await expect(page.locator('dialog table')).toHaveCount(0);
  await ui.inspect('one-sentence');
});

test('a scheduled rule reads as a sentence', async ({ page, ui, cluster }) => {
  await edit(ui, cluster, { when: GERMANS, serve: ON });
  await ui.fill('Values', 'AT');
  await ui.click('Review and save');
  await ui.fill('Apply later', '2999-01-05T09:00');
  await expect(page.getByRole('button', { name: 'Schedule change' })).toBeEnabled();
  await expect(page.locator('ins')).toHaveText('Rule 1 If country is AT, serve true');
  await ui.click('Schedule change');
  await page.getByRole('link', { name: 'View the pending change' }).click();
  await expect(page.locator('main ins')).toHaveText('Rule 1 If country is AT, serve true');
});

test('a changed salt reads "reassigns subjects", and is named in the exact diff', async ({
  page,
  ui,
  cluster,
}) => {
  await edit(ui, cluster, { when: GERMANS, serve: split(25) });
  await ui.field('Edit as JSON').check();
  await ui.fill(
    'JSON',
    JSON.stringify(policy([{ when: GERMANS, serve: split(25, { salt: 'chili' }) }]).value),
  );
  await ui.click('Review and save');
  await expect(page.locator('ins')).toHaveText(/split by org reassigns subjects$/);
  await ui.unfold('Exact diff');
  await expect(page.locator('.exact ins')).toContainText('chili');
});

test('a review leads with who gains, and fits a laptop', async ({ page, ui, cluster }) => {
  await edit(ui, cluster, { when: GERMANS, serve: split(25) });
  await ui.fill('Values', 'AT');
  await ui.click('Review and save');
  await expect(page.locator('dialog .reviewed p').first()).toHaveClass('lead');
  for (const part of ['.gain', '.loss', 'ins', '[name=reason]', '.primary'])
    await expect(page.locator(`dialog ${part}`)).toBeInViewport({ ratio: 1 });
});

test('a slider and its number follow each other', async ({ ui, cluster }) => {
  await edit(ui, cluster, { when: GERMANS, serve: split(25) });
  await ui.field('Slider for true %').press('ArrowRight');
  await expect(ui.field('true %')).toHaveValue('26');
  await expect(ui.field('Slider for false %')).toHaveValue('74');
  await ui.fill('true %', '0.5');
  await ui.save();
  await ui.openRules();
  await expect(ui.field('false %')).toHaveValue('99.5');
});

test('a typed time gets the offset of its day, and a saved one stays UTC', async ({
  page,
  ui,
  cluster,
}) => {
  await edit(ui, cluster, {
    when: [{ attribute: '$now', op: 'after', values: ['2031-01-01 12:00'], lenient: true }],
    serve: ON,
  });
  await ui.fill('Values', `${await ui.field('Values').inputValue()}, 2030-11-26 9:00, 2030-07-01`);
  await ui.click('Review and save');
  await expect(page.locator('dialog code', { hasText: 'UTC' })).toContainText([
    '2031-01-01 12:00 UTC',
    '2030-11-26 09:00 UTC+01:00',
    '2030-07-01 00:00 UTC+02:00',
  ]);
  await ui.confirm();
  expect((await savedRules(cluster))[0].when[0].values).toEqual([
    '2031-01-01T12:00:00Z',
    '2030-11-26T09:00:00+01:00',
    '2030-07-01T00:00:00+02:00',
  ]);
});

test('a condition on the time starts with "is after"', async ({ ui, cluster }) => {
  await edit(ui, cluster);
  await ui.click('Add rule');
  await ui.fill('Attribute', '$now');
  await expect(ui.field('Operator')).toHaveValue('after');
});

test('a pilot that is widened to the default keeps its organizations', async ({ ui, cluster }) => {
  const variants = () =>
    Promise.all(
      Array.from({ length: 40 }, (_, n) => cluster.variant('u', { country: 'DE', org: `o${n}` })),
    );
  await edit(ui, cluster, { when: GERMANS, serve: split(50) });
  const before = await variants();
  await ui.pick('Remove rule', 'Rule actions');
  await ui.choose('Serve', 'A percentage split');
  await ui.fill('true %', '60');
  await ui.save();
  const after = await variants();
  expect(new Set(after.filter((_, n) => before[n] === 'on'))).toEqual(new Set(['on']));
  expect(after).toContain('off');
});

test('a blocking rule that comes too late is moved up from its review', async ({
  page,
  ui,
  cluster,
}) => {
  const paid = { when: [{ attribute: 'plan', op: 'in', values: ['pro'] }], serve: ON };
  await edit(ui, cluster, paid);
  await ui.click('Add rule');
  await ui.fill('Attribute', 'country');
  await ui.fill('Values', 'DE');
  await page.getByLabel('Serve').nth(1).selectOption('false');
  // Its author moves it, so the node leaves it in second place.
  await page.getByLabel('Move up').click();
  await page.getByLabel('Move up').click();
  await ui.click('Review and save');
  await expect(page.locator('dialog .movers')).toContainText('keep it');
  await ui.inspect('unreached');
  await ui.click('Move rule 2 to position 1');
  await expect(page.locator('dialog ins')).toHaveText(['Rule 1 If country is DE, serve false']);
  await expect(page.getByRole('dialog')).not.toContainText('keep it');
  await ui.confirm('Save');
  expect(await savedRules(cluster)).toEqual([{ when: GERMANS, serve: { variant: 'off' } }, paid]);
});

test('a member who is scheduled to join can be scheduled to leave', async ({ ui, cluster }) => {
  await cluster.write(put('segment', 'trial', {}));
  const join = {
    op: 'members',
    kind: 'segment',
    environment: 'staging',
    key: 'trial',
    value: { action: 'add', ids: ['acme'] },
  };
  await cluster.call('changes?at=2099-01-01T00:00:00Z', [join]);
  await ui.open('segments/trial');
  await ui.choose('Action', 'Remove');
  await ui.fill('Subject keys', 'acme');
  await ui.click('Review and save');
  await ui.fill('Apply later', '2099-02-01T00:00');
  await ui.click('Schedule change');
  await ui.sees('The change is not applied yet');
  const { items } = await cluster.call('pending-changes');
  expect(items.map(({ value }) => value.writes[0].value.action).sort()).toEqual(['add', 'remove']);
});

for (const [name, own] of [
  ['is added', []],
  ['replaces its counterpart', [{ when: GERMANS, serve: split(10, { salt: 'theirs' }) }]],
]) {
  test(`a copied rule ${name}, in the buckets of the other environment`, async ({
    page,
    ui,
    cluster,
  }) => {
    const other = {
      when: [{ attribute: 'plan', op: 'in', values: ['pro'] }],
      serve: split(5, { salt: 'theirs' }),
    };
    await cluster.write(policy([other, ...own], 'production'));
    await edit(ui, cluster, { when: GERMANS, serve: split(50) });
    await ui.pick('Copy to production', 'Rule actions');
    await expect(page.locator('dialog ins')).toContainText('50% true');
    await expect(page.locator('dialog .lead')).toContainText(/Nobody loses it|No loss was found/);
    await ui.fill('Reason', 'launch');
    await ui.confirm('Copy rule');
    expect(await savedRules(cluster, 'production')).toMatchObject([
      other,
      { when: GERMANS, serve: { rollout: { bucket_by: 'org', salt: 'theirs' } } },
    ]);
  });
}

test('the overview links to dependent flags and to a ticket', async ({ page, ui, cluster }) => {
  await cluster.write(
    put('flag', 'checkout', {
      ...BOOLEAN,
      description: 'See https://tickets.example/7. javascript:void(0)',
    }),
    put('flag', 'wallet', BOOLEAN),
    put('policy', 'wallet', {
      enabled: true,
      prerequisites: [{ flag: 'checkout', variants: ['on'] }],
      default: ON,
    }),
  );
  await ui.open('flags/checkout');
  await expect(page.locator('.dependents a')).toHaveText(['wallet']);
  await expect(page.locator('a[target]')).toHaveAttribute('href', 'https://tickets.example/7');
});

test('a guard is not listed as an experiment', async ({ page, ui, cluster }) => {
  await cluster.write(put('metric', 'errors', { kind: 'conversion' }));
  await cluster.call('environments/staging/flags/checkout:rollout', {
    steps: [5, 100],
    every_seconds: 3600,
    metric: 'errors',
  });
  await ui.open('experiments');
  await ui.unfold('Measurements of rollout guards');
  await expect(page.locator('th:first-child')).toHaveText(['Guard']);
});

test('a flag names the directory that owns it', async ({ page, ui, cluster }) => {
  await cluster.write(put('applied-file', 'shop flag checkout', {}));
  await ui.open('flags/checkout');
  await expect(page.locator('.facts div', { hasText: 'Files in' })).toContainText('shop');
  await ui.inspect('owned-flag');
});
