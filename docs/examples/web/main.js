// Shows a flag in a web page, and follows its changes without polling.

import { OFREPWebProvider } from '@openfeature/ofrep-web-provider';
import { OpenFeature, ProviderEvents } from '@openfeature/web-sdk';

const { baseUrl, token } = document.body.dataset;
const provider = new OFREPWebProvider({ baseUrl, headers: [['Authorization', `Bearer ${token}`]] });
await OpenFeature.setProviderAndWait(provider, { targetingKey: 'user-42', country: 'DE' });

const flags = OpenFeature.getClient();
const render = () => {
  document.body.textContent = flags.getBooleanValue('checkout.new-ui', false) ? 'New checkout' : 'Old checkout';
};
flags.addHandler(ProviderEvents.ConfigurationChanged, render);
render();
