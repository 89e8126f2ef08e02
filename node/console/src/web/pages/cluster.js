// @ts-check
// The nodes: who leads, who lags behind, how many may fail.

import { path } from '../api.js';
import { h, seconds } from '../dom.js';
import { heading, hint, notice, polled, table } from '../ui/layout.js';
/** @import { Cluster, Member } from '../openapi.js' */
/** @import { Page } from '../store.js' */

/** @param {Member} one */
const cells = ({ name, answers, role, lag, staleness_ms: staleness, streams, release, api }) => [
  name,
  answers ? role : h('span', { class: 'no' }, 'unreachable'),
  typeof lag === 'number' ? (lag === 0 ? 'up to date' : `${lag} versions behind`) : '–',
  typeof staleness === 'number' ? `${seconds(staleness)} at most` : '–',
  streams ?? '–',
  release ?? '–',
  h('code', null, api),
];

/** @param {Cluster} status */
function draw({ verdict, failure_tolerance: spare, members, version, cluster_id: id, changing }) {
  const tolerance = ['no node', 'one node'][spare] ?? `${spare} nodes`;
  return [
    verdict === 'healthy'
      ? h('h2', { class: 'yes' }, `healthy: ${tolerance} may fail`)
      : h('h2', { class: 'warn' }, verdict),
    changing && notice('A membership change is in progress.'),
    table(
      ['Node', 'Role', 'State', 'Lag', 'Streams', 'Release', 'Address'],
      [...members].sort((a, b) => (a.name < b.name ? -1 : 1)).map(cells),
    ),
    hint(`Version ${version} of cluster ${id}.`),
  ];
}

/** @param {Page} page */
export const clusterPage = async (page) => [
  heading('Cluster'),
  await polled(page, path('cluster'), 2000, draw),
];
