// Renders the app with the values that the visitor's browser would get.

import { AsyncLocalStorage } from 'node:async_hooks';
import { OpenFeature } from '@openfeature/react-sdk';
import { PennonRenderProvider } from 'pennon/web';
import { renderToString } from 'react-dom/server';
import { App } from './app.jsx';

const currentFlags = new AsyncLocalStorage();
OpenFeature.setProvider(new PennonRenderProvider(() => currentFlags.getStore()));

/** `client` is the process's Pennon client. */
export function renderBody(client, user) {
  const json = client.browserFlags(user, { country: 'DE' });
  const app = currentFlags.run(JSON.parse(json), () => renderToString(<App />));
  return `<div id="root">${app}</div><script id="flags" type="application/json">${json}</script>`;
}
