// Shows a flag, follows its changes, and records a purchase.

import { OpenFeature, ProviderEvents } from '@openfeature/web-sdk';
import { PennonWebProvider } from 'pennon/web';

const { url, token, user } = document.body.dataset;
const provider = new PennonWebProvider({ url, environment: 'production', token });
const flags = OpenFeature.getClient();
const button = document.querySelector('button');
// `flags.track` would drop a purchase that comes before the provider is ready.
button.onclick = () => provider.track('purchase');

const render = () => {
  button.textContent = flags.getBooleanValue('checkout.new-ui', false)
    ? 'New checkout'
    : 'Old checkout';
};
for (const event of [
  ProviderEvents.Ready,
  ProviderEvents.Error,
  ProviderEvents.ConfigurationChanged,
  ProviderEvents.ContextChanged,
]) {
  flags.addHandler(event, render);
}
OpenFeature.setProvider(provider, { targetingKey: user, country: 'DE' });
