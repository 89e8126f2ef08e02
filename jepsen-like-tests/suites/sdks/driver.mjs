// Calls the client for conftest.py: a line `[method, ...arguments]` in, a line of JSON out.

import { createInterface } from 'node:readline';
import { OpenFeature } from '@openfeature/server-sdk';
import { Client } from 'pennon';
import { PennonProvider } from 'pennon/openfeature';

let client;
const changed = [];
const own = {
  async connect(urls, options) {
    client = await Client.connect(urls, options);
    client.onChange(({ flags }) => changed.push(...flags));
  },
  changed: () => changed,
  async providerDetails(type, flag, fallback, context) {
    await OpenFeature.setProviderAndWait(new PennonProvider(client));
    const getter = { boolean: 'Boolean', string: 'String', object: 'Object' }[type] ?? 'Number';
    return OpenFeature.getClient()[`get${getter}Details`](flag, fallback, context);
  },
  evaluateMany(flag, count) {
    for (let n = 0; n < count; n++) client.isEnabled(flag, `user-${n}`);
  },
};

for await (const line of createInterface({ input: process.stdin })) {
  const [method, ...values] = JSON.parse(line, (_, value) =>
    value?.$bigint ? BigInt(value.$bigint) : value,
  );
  try {
    console.log(
      JSON.stringify({ result: await (own[method] ?? client[method]).apply(client, values) }),
    );
  } catch (error) {
    console.log(JSON.stringify({ error: error.message, name: error.name }));
  }
}
