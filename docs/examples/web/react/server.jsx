// Renders the app with the values that the visitor's browser would get.

import { renderClient } from 'pennon/web';
import { renderToString } from 'react-dom/server';
import { App } from './app.jsx';

/** `client` is the process's Pennon client. */
export function renderBody(client, user) {
  const json = client.browserFlags(user, { country: 'DE' });
  const app = renderToString(<App client={renderClient(JSON.parse(json))} />);
  return `<div id="root">${app}</div><script id="flags" type="application/json">${json}</script>`;
}
