// @ts-check
// The list of what needs attention, and the node's findings as its items.

import { ask, path } from '../api.js';
import { address, h, moment } from '../dom.js';
import { actorName, forPeople } from './authors.js';
import { isGuard } from './description.js';
import { badge, hint, poll, refill } from './layout.js';
/** @import { CheckFinding, FindingList } from '../openapi.js' */
/** @import { Page } from '../store.js' */

/**
 * @typedef {object} Concern Something that needs a person.
 * @property {string} label Its kind, in a word or two.
 * @property {string} tone
 * @property {string} sentence
 * @property {string} [flag]
 * @property {string} [environment]
 * @property {string} [pending] The key of its pending change.
 * @property {unknown} [note] A line below the sentence.
 * @property {string} [by]
 * @property {string} [at]
 * @property {unknown} [reason]
 * @property {unknown} [action] The button that deals with it.
 * @property {unknown[]} [details] Ids and commands, which are one click away.
 */

const EVERY_MS = 5000;
const ELSEWHERE_EVERY_MS = 30_000;
/** Of each label. The others are one click away. */
const OPEN_MAX = 3;
const SEVERITIES = ['bad', 'warning', 'unknown'];
/** By check: its label, the page with the details, and the button that opens that. @type {Record<string, [string, string?, string?]>} */
const CHECKS = {
  restarts: ['Restarts', 'incident', 'Undo changes'],
  environment: ['Delivery', 'clients', 'See clients'],
  clients: ['Clients', 'clients', 'See clients'],
  'token-expiry': ['Token', 'clients', 'See clients'],
  evaluations: ['Mistake', 'clients', 'See reads'],
  defaults: ['Defaults differ', 'clients', 'See reads'],
  deployments: ['Older program', 'clients', 'See clients'],
  releases: ['Release', 'releases', 'See releases'],
  policies: ['Targeting'],
  events: ['Events'],
  experiments: ['Experiment'],
  recovery: ['Recovery'],
  webhooks: ['Webhook', 'webhooks', 'See webhooks'],
  freshness: ['Cluster', 'cluster', 'See cluster'],
};

/** @type {(label: string, href: string) => HTMLElement} */
export const actionLink = (label, href) => h('a', { class: 'button', href }, label);

/** @type {(what: string, error: Error) => Concern} */
export const unknownConcern = (what, error) => ({
  label: 'Unknown',
  tone: 'warn',
  sentence: `Cannot load ${what}: ${error.message}`,
});

/** @param {string} env @param {CheckFinding} finding */
function findingAction(env, { check, flag, pending, experiment }) {
  const [, place, label = ''] = CHECKS[check] ?? [];
  if (pending) return actionLink('Resolve', address(env, 'releases', pending));
  if (experiment) return actionLink('See results', address(env, 'experiments', experiment));
  if (flag && check === 'policies')
    return actionLink('Edit targeting', address(env, 'flags', flag, 'targeting'));
  if (place) return actionLink(label, address(env, place));
  return flag && actionLink('Open flag', address(env, 'flags', flag));
}

/** @param {Page} page @param {CheckFinding} finding @returns {Concern} */
function findingConcern(page, finding) {
  const {
    check,
    severity,
    summary,
    text,
    remedy,
    flag,
    environment,
    experiment,
    pending,
    by,
    at,
    changes = [],
  } = finding;
  return {
    label: isGuard(experiment ?? '') ? 'Guard' : (CHECKS[check]?.[0] ?? check),
    tone: severity === 'bad' ? 'no' : 'warn',
    sentence: forPeople(summary ?? text.replace(`environment ${page.env}: `, '')),
    flag,
    environment,
    pending,
    by: by && `By ${actorName(by)}`,
    at,
    action: findingAction(environment ?? page.env, finding),
    details: [
      summary && text,
      ...changes.map((one) => [`${one.text}: `, h('code', null, one.undo)]),
      remedy,
    ],
  };
}

/** Reports the findings of the page's environment, worst first. @param {Page} page @param {(concerns: Concern[]) => void} report @param {string} [only] One check. */
export function followFindings(page, report, only) {
  const concerns = (/** @type {FindingList} */ { items }) =>
    SEVERITIES.flatMap((severity) =>
      items.filter((one) => one.severity === severity && (!only || one.check === only)),
    ).map((one) => findingConcern(page, one));
  const request = () => ask(path('findings'), { environment: page.env }, page.signal);
  poll(page.signal, EVERY_MS, request, (found) =>
    report(found instanceof Error ? [unknownConcern('the findings', found)] : concerns(found)),
  );
}

/** Reports the crash loops of the other environments. @param {Page} page @param {(concerns: Concern[]) => void} report */
export function followRestartsElsewhere(page, report) {
  const isElsewhere = (/** @type {CheckFinding} */ { check, environment = page.env }) =>
    check === 'restarts' && environment !== page.env;
  const request = () => ask(path('findings'), { check: 'restarts' }, page.signal);
  // The page's own findings report a failure.
  poll(
    page.signal,
    ELSEWHERE_EVERY_MS,
    request,
    (found) =>
      found instanceof Error ||
      report(found.items.filter(isElsewhere).map((one) => findingConcern(page, one))),
  );
}

/** @typedef {(id: string, title: string, content: unknown) => HTMLElement} Fold */

/** @param {Concern} concern @param {Fold} fold */
function concernView(
  { label, tone, sentence, flag, note, by, at, reason, action, details = [] },
  fold,
) {
  const lines = details.filter(Boolean).map((line) => h('p', null, line));
  return h(
    'div',
    { class: 'concern' },
    h(
      'div',
      null,
      h('p', { class: 'what' }, badge(label, tone), sentence),
      note,
      hint(by, by && at && ', ', at && moment(at), reason),
      lines.length > 0 && fold(`${flag} ${label} ${at}`, 'Details', lines),
    ),
    action,
  );
}

/** One item for the concerns of a flag. @param {Page} page @param {Concern[]} concerns @param {Map<string, unknown>} flags @param {Fold} fold */
function itemView(page, concerns, flags, fold) {
  const [{ flag, environment = page.env }] = concerns;
  // A client may read a flag that does not exist.
  const name =
    flag && (flags.has(flag) ? h('a', { href: address(environment, 'flags', flag) }, flag) : flag);
  const place =
    environment !== page.env && h('span', { class: 'about' }, flag ? ' in ' : 'In ', environment);
  return h(
    'li',
    null,
    (name || place) && h('h3', null, name, place),
    concerns.map((one) => concernView(one, fold)),
  );
}

/**
 * A list of concerns, and the function that replaces them.
 * @param {Page} page @param {Map<string, unknown>} flags
 */
export function concernList(page, flags) {
  const element = h('div', { class: 'attention' });
  const opened = new Set();
  /** @type {Fold} */
  const fold = (id, title, content) =>
    h(
      'details',
      {
        open: opened.has(id),
        ontoggle: (/** @type {ToggleEvent} */ { newState }) =>
          newState === 'open' ? opened.add(id) : opened.delete(id),
      },
      h('summary', null, title),
      content,
    );
  /** @param {Concern[]} concerns @param {unknown} [footer] */
  function show(concerns, footer) {
    const joined = Map.groupBy(concerns, (one) =>
      one.flag ? `${one.environment ?? page.env} ${one.flag}` : one,
    );
    // Each label has its own limit, so that many approvals do not hide one rollback.
    const byLabel = [
      ...Map.groupBy(
        joined.values(),
        (own) => (own.find(({ tone }) => tone === 'no') ?? own[0]).label,
      ).values(),
    ];
    const list = (/** @type {Concern[][]} */ items) =>
      h(
        'ul',
        null,
        items.map((own) => itemView(page, own, flags, fold)),
      );
    const rest = byLabel.flatMap((items) => items.slice(OPEN_MAX));
    const next = h(
      'div',
      null,
      list(byLabel.flatMap((items) => items.slice(0, OPEN_MAX))),
      rest.length > 0 && fold('rest', `${rest.length} more`, list(rest)),
      footer,
    );
    // A poll that changes nothing must not clear selected text, or lose a click.
    if (!next.isEqualNode(element.firstChild)) refill(element, next);
  }
  return { element, show };
}
