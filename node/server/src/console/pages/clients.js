// @ts-check
// Connected clients, and the latest change as it reaches them.

import { path } from '../api.js';
import { counted, h } from '../dom.js';
import { badge, card, heading, hint, pagedTable, polled } from '../ui/layout.js';
import { snippet } from '../ui/snippet.js';
/** @import { ClientList, ClientStatus } from '../openapi.js' */
/** @import { Page } from '../store.js' */

const DOTS_MAX = 500;

/** @param {string} node @param {ClientStatus[]} clients */
const nodeCard = (node, clients) => card(node, h(
  'div', { role: 'img', 'aria-label': `${clients.filter((one) => one.lag > 0).length} of ${clients.length} behind` },
  clients.slice(0, DOTS_MAX).map(({ id, lag }) => h('span', { class: lag > 0 ? 'dot warn' : 'dot yes', title: id })),
));

/** @param {Page} page */
export async function clientsPage(page) {
  const position = { at: 0 };
  /** @param {ClientList} found */
  const draw = ({ items, total, changed_at: version }) => (total === 0 ? [hint('No clients are connected.'), snippet(page)] : [
    h('p', null, `Version ${version} has reached ${total - items.filter((one) => one.lag > 0).length} of ${counted(total, 'client')}.`),
    h('div', { class: 'columns' }, [...Map.groupBy(items, (one) => one.node)].sort().map(([node, clients]) => nodeCard(node, clients))),
    pagedTable(['Client', 'Node', 'State', 'Version', 'Lag'], items, (one) => [
      one.id, one.node, one.state, one.version, one.lag > 0 ? badge(counted(one.lag, 'version'), 'warn') : badge('Up to date', 'yes'),
    ], position),
  ]);
  return [heading('Clients'), await polled(page, path('environments', page.env, 'clients'), 1000, draw)];
}
