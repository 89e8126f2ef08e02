// Prints how long the flag list takes at 10,000 flags. The times are not asserted, because they depend on the machine.

import { readFileSync } from 'node:fs';
import { loadavg } from 'node:os';
import { expect } from '@playwright/test';
import { BOOLEAN, put } from './cluster.js';
import { test } from './fixtures.js';

const ROUNDS = 5;

/** The CPU time of a Linux process in milliseconds. Unlike elapsed time, it says something on a busy machine. */
function cpuOf({ pid }) {
  const fields = readFileSync(`/proc/${pid}/stat`, 'utf8').split(') ')[1].split(' ');
  return (Number(fields[11]) + Number(fields[12])) * 10;
}

/** Runs in the page. Resolves once the first row is painted. */
function watchFirstRow() {
  window.firstRow = new Promise((done) => {
    new MutationObserver((_, observer) => {
      if (!document.querySelector('td')) return;
      observer.disconnect();
      requestAnimationFrame(() => setTimeout(() => done(performance.now())));
    }).observe(document, { childList: true, subtree: true });
  });
}

/** Runs in the page. Splits the time until the first row, and then times two uses of the list. */
async function measure() {
  const total = await window.firstRow;
  const calls = performance
    .getEntriesByType('resource')
    .filter(({ name, responseEnd }) => name.includes('/v1/') && responseEnd < total);
  const modules = Math.min(...calls.map(({ startTime }) => startTime));
  // Requests overlap, so each moment counts once.
  let node = 0;
  let covered = 0;
  for (const { requestStart, responseEnd } of calls.toSorted(
    (a, b) => a.requestStart - b.requestStart,
  )) {
    node += Math.max(0, responseEnd - Math.max(requestStart, covered));
    covered = Math.max(covered, responseEnd);
  }
  const painted = () =>
    new Promise((done) => {
      requestAnimationFrame(() => setTimeout(done));
    });
  async function use(label, value, event) {
    const control = document.querySelector(`main [aria-label="${label}"]`);
    await painted();
    const start = performance.now();
    control.value = value;
    control.dispatchEvent(new Event(event));
    await painted();
    return performance.now() - start;
  }
  return {
    'reload: until the first row is painted': total,
    '  loading the page and its modules': modules,
    "  waiting for the node's API": node,
    '  parsing and drawing in the browser': total - modules - node,
    'sorting by owner': await use('Sort by', 'owner', 'change'),
    searching: await use('Search', 'flag-99', 'input'),
  };
}

test('the flag list at 10,000 flags', async ({ page, ui, cluster }) => {
  await cluster.furnish();
  const keys = Array.from({ length: 9999 }, (_, n) => `flag-${n}`);
  await cluster.write(
    ...keys.map((key, n) =>
      put('flag', key, {
        ...BOOLEAN,
        description: `What ${key} is for`,
        project: `team-${n % 30}`,
        owner: `user-${n % 200}`,
        tags: [`tag-${n % 50}`],
      }),
    ),
  );
  for (const env of ['staging', 'production']) {
    const policies = keys.map((key) =>
      put('policy', key, { enabled: true, default: { variant: 'on' } }, env),
    );
    await cluster.call('changes?ack=applied&reason=measurement', policies);
  }
  await page.addInitScript(watchFirstRow);
  const rounds = [];
  await ui.open('flags');
  const devtools = await page.context().newCDPSession(page);
  for (let round = 0; round < ROUNDS; round += 1) {
    await page.waitForLoadState('networkidle');
    await page.evaluate(() => history.replaceState(null, '', '#/staging/flags'));
    await devtools.send('Performance.enable', { timeDomain: 'threadTicks' });
    const cpuBefore = cpuOf(cluster.nodes[0]);
    await page.reload();
    await page.evaluate(() => window.firstRow);
    const { metrics } = await devtools.send('Performance.getMetrics');
    const cpu = {
      'reload: CPU time of the node': cpuOf(cluster.nodes[0]) - cpuBefore,
      'reload: CPU time of the page':
        metrics.find(({ name }) => name === 'TaskDuration').value * 1000,
    };
    await devtools.send('Performance.disable');
    await page.waitForLoadState('networkidle');
    rounds.push({ ...(await page.evaluate(measure)), ...cpu });
    await expect(page.locator('main .heading .about')).toContainText('110 flags');
  }
  console.log(
    `Milliseconds over ${ROUNDS} rounds: median (minimum to maximum). Load average: ${loadavg()[0]}`,
  );
  for (const name of Object.keys(rounds[0])) {
    const times = rounds.map((round) => Math.round(round[name])).sort((a, b) => a - b);
    console.log(
      `${name.padEnd(40)} ${String(times[ROUNDS >> 1]).padStart(5)} (${times[0]} to ${times.at(-1)})`,
    );
  }
});
