// Hydrates the page of server.jsx with the values that it was rendered with.

import { OpenFeature } from '@openfeature/react-sdk';
import { PennonWebProvider } from 'pennon/web';
import { hydrateRoot } from 'react-dom/client';
import { App } from './app.jsx';

const { url, token, user } = document.body.dataset;
const initial = JSON.parse(document.getElementById('flags').textContent);
const provider = new PennonWebProvider({ url, environment: 'production', token, initial });
// With initial values, this does not wait for a node. Without them it can fail, and the provider recovers by itself.
await OpenFeature.setProviderAndWait(provider, { targetingKey: user, country: 'DE' }).catch(
  () => {},
);
hydrateRoot(document.getElementById('root'), <App />);
