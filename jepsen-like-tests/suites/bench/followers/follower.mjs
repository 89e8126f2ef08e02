// @ts-check
// Follows an environment for scripts/bench. It prints a line once it is ready, and runs until its input closes.

import { text } from 'node:stream/consumers';
import { Client } from 'pennon';

const { PENNON_URL: url = '', PENNON_ENV: environment = '' } = process.env;
const flags = await Client.connect([url], { environment });
console.log('ready');
await text(process.stdin);
await flags.close();
