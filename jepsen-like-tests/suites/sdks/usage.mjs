// Makes the reads of the kit's usage.json for test_usage_kit.py, and prints the warnings and the provider's metadata.

import { readFileSync } from 'node:fs';
import { Client } from 'pennon';
import { EdgeClient } from 'pennon/edge';
import { PennonProvider } from 'pennon/openfeature';
import { perform } from './reads.mjs';

const [file, url, runtime, list = 'cases'] = process.argv.slice(2);
const kit = JSON.parse(readFileSync(file, 'utf8'));

async function open(name, warnings) {
  const options = { environment: 'production', logger: { warn: (text) => warnings.push(text) } };
  if (runtime !== 'edge') return Client.connect(`${url}/${name}`, { ...options, polling: 'only' });
  const client = new EdgeClient(`${url}/${name}`, { ...options, pollTimeoutMs: 60_000 });
  await client.refresh();
  return client;
}

const warnings = [];
for (const [n, { reads }] of kit[list].entries()) {
  warnings.push([]);
  const client = await open(n, warnings[n]);
  const provider = runtime === 'provider' ? new PennonProvider(client) : undefined;
  for (const read of reads)
    for (let i = 0; i < read.times; i++) await perform(client, read, provider);
  await (runtime === 'edge' ? client.flush(60_000) : client.close());
}

const metadata = [];
if (runtime === 'provider') {
  const client = await open('provider', []);
  for (const read of kit.provider)
    metadata.push(
      (await perform(client, { ...read, key: 'ada' }, new PennonProvider(client))).flagMetadata,
    );
}
console.log(JSON.stringify({ warnings, metadata }));
