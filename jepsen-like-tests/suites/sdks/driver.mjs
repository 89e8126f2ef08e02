// Calls the client for conftest.py: a line `[method, ...arguments]` in, a line of JSON out.

import { createInterface } from 'node:readline';
import { Client } from 'pennon';

let client;
const changed = [];
const own = {
  async connect(urls, options) {
    client = await Client.connect(urls, options);
    client.onChange(({ flags }) => changed.push(...flags));
  },
  changed: () => changed,
  evaluateMany(flag, count) {
    for (let n = 0; n < count; n++) client.isEnabled(flag, `user-${n}`);
  },
};

for await (const line of createInterface({ input: process.stdin })) {
  const [method, ...values] = JSON.parse(line, (_, value) => (value?.$bigint ? BigInt(value.$bigint) : value));
  try {
    console.log(JSON.stringify({ result: await (own[method] ?? client[method]).apply(client, values) }));
  } catch (error) {
    console.log(JSON.stringify({ error: error.message, name: error.name }));
  }
}
