// The nodes: who leads, who lags behind, how many may fail.

import { ask, path } from './api.js';
import { fill, h, seconds } from './dom.js';

/** Between two looks. */
const AGAIN_MS = 2000;

export function cluster(page) {
  const element = h('section', { class: 'cluster' });
  const look = async () => {
    try {
      fill(element, shown(await ask(path('cluster'))));
    } catch (why) {
      fill(element, h('p', { class: 'warn' }, why.message));
    }
  };
  const timer = setInterval(look, AGAIN_MS);
  look();
  page.signal.addEventListener('abort', () => clearInterval(timer));
  return { title: 'Cluster', element, changed: () => {} };
}

/** How many nodes may fail while all is well; any other verdict says that itself. */
function tolerance({ verdict, failure_tolerance: spare }) {
  if (verdict !== 'healthy') return '';
  if (spare === 1) return ': one node may fail';
  return spare > 1 ? `: ${spare} nodes may fail` : ': no node may fail';
}

function shown(answer) {
  const { verdict, members, version, cluster_id: id, changing } = answer;
  const known = (value, text) => (value === null || value === undefined ? '–' : text(value));
  const all = [...members].sort((one, other) => (one.name < other.name ? -1 : 1));
  const rows = all.map((one) => h(
    'tr', { class: !one.answers && 'silent' },
    h('td', null, one.name),
    h('td', null, one.answers ? one.role : 'unreachable'),
    h('td', null, known(one.lag, (lag) => (lag === 0 ? 'up to date' : `${lag} versions behind`))),
    h('td', null, known(one.staleness_ms, (ms) => `${seconds(ms)} at most`)),
    h('td', null, known(one.streams, String)),
    h('td', null, one.release ?? '–'),
    h('td', null, h('code', null, one.api)),
  ));
  const titles = ['Node', 'Role', 'State', 'Lag', 'Streams', 'Release', 'Address'];
  return [
    h('h2', { class: verdict === 'healthy' ? 'yes' : 'warn' }, verdict, tolerance(answer)),
    changing && h('p', { class: 'warn' }, 'A membership change is in progress.'),
    h('div', { class: 'scroll', tabindex: 0 }, h('table', null, h('thead', null, h('tr', null, titles.map((title) => h('th', null, title)))), h('tbody', null, rows))),
    h('p', { class: 'when' }, `Version ${version} of cluster ${id}.`),
  ];
}
