// Prints the status of the OpenFeature provider for test_node.py: after initialization, and at each event.

import { OpenFeature, ProviderEvents } from '@openfeature/server-sdk';
import { Client } from 'pennon';
import { PennonProvider } from 'pennon/openfeature';

const options = {
  environment: 'production',
  logger: { warn() {} },
  ...JSON.parse(process.argv[2]),
};
const provider = new PennonProvider(new Client(process.env.PENNON_URL, options));
// The status shows a failure.
await OpenFeature.setProviderAndWait(provider).catch(() => {});
const print = () => console.log(OpenFeature.getClient().providerStatus);
print();
for (const type of [ProviderEvents.Ready, ProviderEvents.Stale, ProviderEvents.Error])
  provider.events.addHandler(type, print);
setInterval(() => {}, 60_000);
