#!/usr/bin/env node
// released_client.rs for a released JavaScript client: same arguments, same output.

import { Client } from 'pennon';

const [urls, mode, cacheFile] = process.argv.slice(2);
const client = await Client.connect(urls.split(','), {
  environment: 'compat',
  token: process.env.PENNON_TOKEN,
  cacheFile,
  polling: mode === 'poll' ? 'only' : 'never',
});

/** @returns {string} */
function describe() {
  const page = client.pin();
  const keyless = page.details('split', '');
  const bits = Array.from({ length: 20 }, (_, n) =>
    Number(page.isEnabled('split', `user-${n}`)),
  ).join('');
  return `${keyless.configVersion} ${keyless.fresh ? 'FRESH' : 'STALE'} ${keyless.variant ?? '-'} ${bits}`;
}

let last = '';
setInterval(() => {
  const line = describe();
  if (line !== last) console.log(line);
  last = line;
}, 100);
