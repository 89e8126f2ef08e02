// @ts-check
// Says whether what is shown is current.

import * as api from '../api.js';
import { fill, h } from '../dom.js';

const STALE_MS = 10_000;

export const statusLine = h('span', { class: 'state' });
export const banner = h('div', { class: 'banner', role: 'alert' });

/** @param {string[]} warnings @param {boolean} [hasFailed] */
export function showHealth(warnings, hasFailed) {
  const { stale, stalenessMs, node, version } = api.last;
  const isStale = hasFailed || stale || stalenessMs > STALE_MS;
  statusLine.className = isStale ? 'state warn' : 'state yes';
  fill(statusLine, `${node} · version ${version} · ${isStale ? 'stale' : 'up to date'}`);
  const sentences = warnings.map((warning) => (warning.endsWith('.') ? warning : `${warning}.`));
  const text = [
    ...sentences,
    ...(stale
      ? ['The cluster has no quorum. This page may be stale, and changes cannot be saved.']
      : []),
  ].join(' ');
  // Screen readers should not hear every second that passes.
  if (text.replace(/\d+/g, '') !== banner.textContent.replace(/\d+/g, ''))
    fill(banner, text || null);
}
