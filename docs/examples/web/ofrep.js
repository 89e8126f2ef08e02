// Shows a flag with OpenFeature's own OFREP provider.

import { OFREPWebProvider } from '@openfeature/ofrep-web-provider';
import { OpenFeature, ProviderEvents } from '@openfeature/web-sdk';

const { url, token, user } = document.body.dataset;
const options = {
  baseUrl: `${url}/v1/environments/production`,
  headers: [['Authorization', `Bearer ${token}`]],
  // With its stream, the provider misses a change that is made during an outage.
  changeDetection: 'polling',
  pollInterval: 1500,
  // Otherwise a returning visitor first gets the values of the last visit.
  cacheMode: 'network-first',
};

const flags = OpenFeature.getClient();
const render = () => {
  document.querySelector('button').textContent = flags.getBooleanValue('checkout.new-ui', false)
    ? 'New checkout'
    : 'Old checkout';
};
for (const event of [
  ProviderEvents.Ready,
  ProviderEvents.Error,
  ProviderEvents.ConfigurationChanged,
])
  flags.addHandler(event, render);

// A provider whose first request fails never tries again.
function connect() {
  const context = { targetingKey: user, country: 'DE' };
  OpenFeature.setProviderAndWait(new OFREPWebProvider(options), context).catch(() =>
    setTimeout(connect, options.pollInterval),
  );
}
connect();
