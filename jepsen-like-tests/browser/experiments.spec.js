// The analysis options of an experiment, from its form to its results.

import { expect } from '@playwright/test';
import { put } from './cluster.js';
import { test } from './fixtures.js';

test('a ratio by organization, with a breakdown, a plan and a stop', async ({ page, ui, cluster }) => {
  await cluster.furnish();
  await cluster.write(put('metric', 'requests', { kind: 'count' }));
  await ui.open('metrics/+');
  await ui.choose('Kind', 'count');
  for (const [label, text] of [['Key', 'error-rate'], ['Event', 'error'], ['Denominator', 'requests']]) await ui.fill(label, text);
  await ui.inspect('create-metric');
  await ui.save();
  await ui.open('experiments/+');
  for (const [label, text] of [['Key', 'retry'], ['Bucket by', 'org'], ['Breakdowns', 'plan'], ['Target effect %', '5']]) await ui.fill(label, text);
  await ui.fill('Weight of on', '2');
  await ui.leaveAndReturn();
  await expect(ui.field('Weight of on')).toHaveValue('2');
  await ui.fill('Weight of on', '1');
  await ui.click('Start experiment');
  await ui.confirm('Start');
  for (let part = 0; part < 8; part += 1) {
    const events = Array.from({ length: 200 }, (_, at) => {
      const n = 200 * part + at;
      const subject = { id: `u${n}`, subject_key: `u${n}` };
      const context = { unit: `org-${n % 800}`, attributes: { plan: n % 800 < 400 ? '<b>free</b>' : 'pro' } };
      const exposure = { ...subject, ...context, flag: 'checkout', variant: n % 2 ? 'on' : 'off', experiment: 'retry' };
      return [exposure, ...['requests', 'error'].slice(0, n % 10 < 4 ? 2 : 1).map((metric) => ({ ...subject, metric }))];
    });
    await cluster.call('environments/staging/events', { events: events.flat() });
  }
  await ui.click('Refresh');
  await ui.sees(/One of 5% needs about [\d,]+ values of org/);
  await expect(page.getByText('400 values of org')).toHaveCount(2);
  await ui.sees('<b>free</b>');
  await expect(page.getByRole('row', { name: /^requests/ })).toContainText('1,600');
  await ui.inspect('experiment-breakdown');
  await ui.click('Stop');
  await ui.confirm('Stop');
  await ui.sees('The results are not final before');
});
