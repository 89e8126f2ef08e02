// An application for `scripts/chaos --program`.

import { createServer } from 'node:http';
import { Client } from 'pennon';

const flags = await Client.fromEnv();
let sequence = 0;

createServer((request, response) => {
  const [, flag, subject] = request.url.split('/');
  const { configVersion, ageMs, ...found } = flags.details(flag, subject);
  response.end(
    JSON.stringify({
      ...found,
      config_version: configVersion,
      age_ms: ageMs,
      process: process.pid,
      sequence: sequence++,
    }),
  );
}).listen(process.env.PORT, '127.0.0.1');
