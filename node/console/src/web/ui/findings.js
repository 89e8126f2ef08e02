// @ts-check
// What is wrong, as the node found it.

import { ask, path } from '../api.js';
import { address, h } from '../dom.js';
import { isGuard } from './description.js';
import { badge, hint, poll } from './layout.js';
/** @import { CheckFinding, FindingList } from '../openapi.js' */
/** @import { Page } from '../store.js' */

const EVERY_MS = 5000;
const ELSEWHERE_EVERY_MS = 30_000;
/** Of each check. The others are one click away. */
const OPEN_MAX = 3;
const SEVERITIES = ['bad', 'warning', 'unknown'];
/** By check, its label and the page with the details. @type {Record<string, [string, string?]>} */
const CHECKS = {
  restarts: ['Restarts', 'incident'],
  environment: ['Delivery', 'clients'],
  clients: ['Clients', 'clients'],
  'token-expiry': ['Token', 'clients'],
  evaluations: ['Mistake'],
  releases: ['Release', 'releases'],
  policies: ['Targeting'],
  events: ['Events'],
  experiments: ['Experiment'],
  recovery: ['Recovery'],
  webhooks: ['Webhook', 'webhooks'],
  freshness: ['Cluster', 'cluster'],
};

/** @type {(label: string, tone: string, title: unknown, ...detail: unknown[]) => HTMLElement} */
export const item = (label, tone, title, ...detail) => h('li', null, badge(label, tone), h('div', null, title, hint(detail)));

/** @type {(what: string, error: Error) => HTMLElement} */
export const unknownItem = (what, error) => item('Unknown', 'warn', `Cannot load ${what}`, error.message);

/** Replaces the items of a list only if their text differs, which keeps the focus. @param {HTMLElement} element @param {unknown} items */
export function setItems(element, items) {
  const next = h('ul', null, items);
  if (next.textContent !== element.textContent) element.replaceChildren(...next.children);
}

/** @param {Page} page @param {CheckFinding} finding */
function findingItem(page, { check, severity, text, remedy, flag, pending, experiment, changes = [] }) {
  const [label, place] = CHECKS[check] ?? [check];
  const href = (pending && page.link('releases', pending)) || (experiment && page.link('experiments', experiment))
    || (flag && page.link('flags', flag)) || (place && page.link(place));
  const title = text.replace(`environment ${page.env}: `, '');
  return item(isGuard(experiment ?? '') ? 'Guard' : label, severity === 'bad' ? 'no' : 'warn', [
    href ? h('a', { href }, title) : title,
    changes.map((one) => h('p', null, `${one.text}: `, h('code', null, one.undo))),
  ], remedy);
}

/** The crash loops of the other environments. @param {Page} page */
export function restartsElsewhere(page) {
  const element = h('ul');
  const draw = (/** @type {FindingList} */ { items }) => items.map(({ check, environment = page.env, text }) => check === 'restarts' && environment !== page.env
    && item('Restarts', 'warn', h('a', { href: address(environment, 'incident') }, text)));
  const request = () => ask(path('findings'), {}, page.signal);
  // The list of the page's own findings reports a failure.
  poll(page.signal, ELSEWHERE_EVERY_MS, request, (found) => found instanceof Error || setItems(element, draw(found)));
  return element;
}

/** The findings of the page's environment, worst first. @param {Page} page @param {string} [only] One check. */
export function findingList(page, only) {
  const element = h('ul', null, !only && h('li', { class: 'about' }, 'Checking …'));
  const opened = new Set();
  const draw = (/** @type {FindingList} */ { items }) => {
    const shown = SEVERITIES.flatMap((severity) => items.filter((one) => one.severity === severity && (!only || one.check === only)));
    return [...Map.groupBy(shown, ({ check }) => check)].map(([check, own]) => {
      const all = own.map((one) => findingItem(page, one));
      const rest = h('details', { open: opened.has(check) }, h('summary', null, `${all.length - OPEN_MAX} more`), h('ul', null, all.slice(OPEN_MAX)));
      rest.addEventListener('toggle', () => (rest.hasAttribute('open') ? opened.add(check) : opened.delete(check)));
      return [all.slice(0, OPEN_MAX), all.length > OPEN_MAX && h('li', null, rest)];
    });
  };
  const request = () => ask(path('findings'), { environment: page.env }, page.signal);
  poll(page.signal, EVERY_MS, request, (found) => setItems(element, found instanceof Error ? unknownItem('the findings', found) : draw(found)));
  return element;
}
