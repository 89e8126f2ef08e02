// Reads the flags of the kit's pins.json from a stale pin for test_usage_kit.py, and prints the values and warnings.

import { readFileSync } from 'node:fs';
import { Client } from 'pennon';

const [kitFile, url] = process.argv.slice(2);
const kit = JSON.parse(readFileSync(kitFile, 'utf8'));

const warnings = [];
const client = new Client(url, {
  environment: 'production',
  polling: 'only',
  exposures: 'off',
  bootstrap: JSON.stringify(kit.pinned),
  logger: { warn: (text) => warnings.push(text) },
});
const pinned = client.pin();
await client.waitUntilFresh(60_000);

// The warning of a read that finds its value is logged with the client's next activity.
pinned.getBoolean('steady', 'ada', false);
client.status();
const warningsOfFirst = [...warnings];

const values = kit.cases.map(({ flag }) => pinned.getJson(flag, 'ada', null));
const versions = kit.cases.map(({ flag }) => pinned.details(flag, 'ada').version);
await client.close();
console.log(JSON.stringify({ warningsOfFirst, values, versions, warnings }));
