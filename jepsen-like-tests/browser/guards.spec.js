// Guards and stuck changes on the flag's page.

import { expect } from '@playwright/test';
import { test } from './fixtures.js';

test('a guard says what it lacks, and a stopped change says why', async ({ page, ui, cluster }) => {
  await cluster.furnish();
  await cluster.call('changes', [
    { op: 'put', kind: 'metric', key: 'ok', value: { kind: 'conversion' } },
  ]);
  await ui.open('flags/checkout/releases');
  await ui.fill('Steps (%)', '10, 100');
  await ui.click('Add metric guard');
  await ui.choose('Guard metric', 'ok');
  await ui.fill('Tolerated loss', '12');
  await ui.inspect('guard-form');
  await ui.click('Start rollout');
  await ui.sees('Roll back if ok falls');
  await ui.confirm('Start');
  await ui.sees('no exposure has arrived at this step');

  const [
    {
      value: { timeline },
    },
  ] = (await cluster.call('pending-changes')).items;
  const events = Array.from({ length: 2000 }, (_, n) => {
    const subject = { id: `u${n}`, subject_key: `u${n}` };
    const exposure = {
      ...subject,
      flag: 'checkout',
      variant: n < 200 ? 'on' : 'off',
      experiment: `rollout-${timeline[0].version}`,
    };
    return n % 2 ? [exposure, { ...subject, metric: 'ok' }] : [exposure];
  });
  while (events.length > 0)
    await cluster.call('environments/staging/events', { events: events.splice(0, 500).flat() });
  await cluster.call('environments/staging/flags/checkout:enable?at=2999-01-05T09:00:00Z', {});
  await page.reload();
  await ui.sees(/could still be .* worse, and a step to 100% allows 12%; about .* more subjects/);
  await ui.sees(/Largest possible loss: [\d.]+% · Limit: 12%/);
  await ui.inspect('guard-waiting');

  await ui.click('Cancel rollout');
  await ui.confirm('Cancel rollout');
  await expect(page.locator('.activity')).toContainText(/Suspended: turn on.*was taken back/);
  await ui.inspect('stopped-change');
});
