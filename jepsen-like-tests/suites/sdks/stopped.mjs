// Makes the reads of the kit's stopped.json for test_usage_kit.py, and prints the warnings so far after each read.

import { readFileSync } from 'node:fs';
import { Client } from 'pennon';
import { PennonProvider } from 'pennon/openfeature';
import { perform } from './reads.mjs';

const [casesFile, usageFile, url, runtime] = process.argv.slice(2);
const { cases } = JSON.parse(readFileSync(casesFile, 'utf8'));
const bootstrap = JSON.stringify(JSON.parse(readFileSync(usageFile, 'utf8')).snapshot);

const found = [];
for (const one of cases) {
  const warnings = [];
  const client = new Client(`${url}/${one.snapshot === 'fresh' ? 'app' : 'down'}`, {
    environment: 'production',
    polling: 'only',
    exposures: 'off',
    stalePolicy: one.stale_policy,
    bootstrap: one.snapshot === 'stale' ? bootstrap : undefined,
    logger: { warn: (text) => warnings.push(text) },
  });
  if (one.snapshot === 'fresh') await client.waitUntilFresh(60_000);
  const flags = one.pinned ? client.pin() : client;
  const provider = runtime === 'provider' && !one.pinned ? new PennonProvider(client) : undefined;
  if (one.closed) await client.close();
  const reads = [];
  for (let n = 0; n < 3; n++) {
    await perform(flags, { ...one, key: 'ada' }, provider);
    reads.push([...warnings]);
  }
  found.push(reads);
  await client.close();
}
console.log(JSON.stringify(found));
