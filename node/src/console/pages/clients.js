// @ts-check
// Connected clients, and the latest change as it reaches them.

import { ask, path } from '../api.js';
import { problem } from '../change.js';
import { counted, h } from '../dom.js';
import { badge, card, heading, hint, pagedTable, refill, snippet } from '../ui/layout.js';
/** @import { Json, Page } from '../store.js' */

const DOTS_MAX = 500;

/** @param {string} node @param {Json[]} clients */
const nodeCard = (node, clients) => card(node, h(
  'div', { role: 'img', 'aria-label': `${clients.filter((one) => one.lag > 0).length} of ${clients.length} behind` },
  clients.slice(0, DOTS_MAX).map(({ id, lag }) => h('span', { class: lag > 0 ? 'dot warn' : 'dot yes', title: id })),
));

/** @param {Page} page */
export async function clientsPage(page) {
  const [element, position] = [h('div'), { at: 0 }];
  /** @param {{items: Json[], total: number, changed_at: number}} found */
  const draw = ({ items, total, changed_at: version }) => (total === 0 ? [hint('No clients are connected.'), snippet(page)] : [
    h('p', null, `Version ${version} has reached ${total - items.filter((one) => one.lag > 0).length} of ${counted(total, 'client')}.`),
    h('div', { class: 'columns' }, [...Map.groupBy(items, (one) => one.node)].sort().map(([node, clients]) => nodeCard(node, clients))),
    pagedTable(['Client', 'Node', 'State', 'Version', 'Lag'], items, (one) => [
      one.id, one.node, one.state, one.version, one.lag > 0 ? badge(counted(one.lag, 'version'), 'warn') : badge('Up to date', 'yes'),
    ], position),
  ]);
  let shown = '';
  async function poll() {
    const found = await ask(path('environments', page.env, 'clients'), {}, page.signal).catch((why) => why);
    if (page.signal.aborted) return;
    if (JSON.stringify(found) !== shown) refill(element, found instanceof Error ? problem(found) : draw(found));
    shown = JSON.stringify(found);
    setTimeout(poll, document.hidden ? 30_000 : 1000);
  }
  await poll();
  return [heading('Clients'), element];
}
