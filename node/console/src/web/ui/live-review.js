// @ts-check
// The live review: how many of each service's reads a change would move, counted while the user looks at it.

import * as api from '../api.js';
import { counted, fill, h } from '../dom.js';
import { withPlainNumbers } from '../store.js';
import { isOpen } from './agenda.js';
import { variantLabel, variantTone } from './description.js';
import { hint, notice, poll } from './layout.js';
import { svg } from './plots.js';
/** @import { FlagConfig, LiveEnvironment, LiveFlag, LiveResult, LiveReview, LiveService, PendingChange } from '../openapi.js' */
/** @import { Item, Page } from '../store.js' */

/** @typedef {(variant: LiveResult['before']) => string} ColorOf */

const EVERY_MS = 1000;

/** @param {LiveService} service */
const moves = ({ results }) => results.some(({ moved }) => moved);

/** @param {LiveService} service */
const needsAttention = (service) => moves(service) || service.attributes.length > 0;

/** Otherwise the order stays, so that lines do not swap as the counts change. @type {<T>(items: T[], isFirst: (item: T) => boolean) => T[]} */
const withFirst = (items, isFirst) =>
  items.toSorted((a, b) => Number(isFirst(b)) - Number(isFirst(a)));

/** The old results above the new ones. Reads that keep their result are faded. @param {LiveResult[]} results @param {ColorOf} colorOf */
function bar(results, colorOf) {
  const byName = results.toSorted((a, b) =>
    `${a.before} ${a.after}`.localeCompare(`${b.before} ${b.after}`),
  );
  let end = 0;
  const parts = withFirst(byName, ({ moved }) => moved).flatMap(
    ({ before, after, moved, percent }) => {
      const x = end;
      // Even one moved read must be visible.
      const width = moved ? Math.max(1, percent) : percent;
      end += width;
      return [before, after].map((variant, row) =>
        svg('rect', {
          class: `${colorOf(variant)} ${moved ? 'moved' : 'kept'}`,
          x: `${x}%`,
          width: `${width}%`,
          y: `${row * 54}%`,
          height: '46%',
        }),
      );
    },
  );
  return [h('small', null, 'Now', h('br'), 'After'), svg('svg', {}, ...parts)];
}

/** @param {LiveService} service @param {ColorOf} colorOf */
function serviceView(service, colorOf) {
  const picture =
    service.reads > 0
      ? bar(service.results, colorOf)
      : h('span', null, service.not_covered ? 'Not covered' : 'Unknown');
  const clauses = (service.clauses ?? [service.summary]).map((text) => h('div', null, text));
  return h(
    'li',
    null,
    h('b', null, service.service),
    h('div', { class: 'live-bar', 'aria-hidden': 'true' }, picture),
    h(
      'div',
      { class: service.attributes.length > 0 ? 'warn' : !moves(service) && 'about' },
      clauses,
    ),
  );
}

/** A variant has the color that it has in the flag's charts. @param {LiveFlag} flag @param {string} environment @param {FlagConfig} [config] */
function flagView({ flag, services, summary }, environment, config) {
  const seen = [
    ...new Set(
      services.flatMap(({ results }) => results.flatMap(({ before, after }) => [before, after])),
    ),
  ].sort();
  /** @type {ColorOf} */
  const colorOf = (variant) => (variant ? variantTone(config, variant) : 'series-default');
  const legend = seen.map((variant) =>
    h(
      'span',
      { class: `legend ${colorOf(variant)}`, 'aria-hidden': 'true' },
      variant ? variantLabel(config, variant) : 'default in code',
    ),
  );
  /** @param {LiveService[]} lines */
  const list = (lines) =>
    lines.length > 0 &&
    h(
      'ul',
      null,
      withFirst(lines, needsAttention).map((one) => serviceView(one, colorOf)),
    );
  const bulk = list(services.filter((one) => one.bulk));
  return h(
    'div',
    { class: 'live-flag' },
    h(
      'div',
      { class: 'shares' },
      h('h4', null, h('code', null, flag), ` in ${environment}`),
      legend,
    ),
    summary && hint(summary),
    list(services.filter((one) => !one.bulk)),
    bulk && [hint('Bulk reads of all flags at once. These services may not use this flag.'), bulk],
  );
}

/** @param {LiveEnvironment} environment */
const hasCounts = ({ state }) => ['running', 'ended'].includes(state);

/** @param {LiveEnvironment} review @param {Map<string, Item<FlagConfig>>} configs */
function environmentView(review, configs) {
  const { environment, reason, flags, missing_members: missing } = review;
  if (!hasCounts(review)) return hint(`No live review in ${environment}: ${reason}.`);
  const sorted = withFirst(flags, ({ services }) => services.some(needsAttention));
  return [
    reason && hint(`No longer counting in ${environment}: ${reason}.`),
    missing.length > 0 &&
      notice(
        `The counts in ${environment} are incomplete: no response from ${missing.join(', ')}.`,
      ),
    withFirst(sorted, ({ services }) =>
      services.some((one) => !one.bulk && needsAttention(one)),
    ).map((one) => flagView(one, environment, configs.get(one.flag)?.value)),
  ];
}

/** @param {LiveFlag[]} flags */
function unread(flags) {
  const names = new Set(
    flags
      .flatMap((one) => one.services)
      .map(
        ({ service, not_covered: isUncovered }) =>
          `${service}${isUncovered ? ' (not covered)' : ''}`,
      ),
  );
  if (names.size > 0) return `Unknown: no reads so far from ${[...names].join(', ')}`;
  return `Unknown: no reads so far${flags.every(({ usage }) => usage === 'unused') ? ', and none within a day' : ''}`;
}

/** Whether there is more to show than one line. @param {LiveEnvironment} environment */
const hasNews = ({ reason, flags, missing_members: missing }) =>
  Boolean(reason) ||
  missing.length > 0 ||
  flags.some(({ services }) => services.some(({ reads }) => reads > 0));

/** Screen readers announce this, so it has no figure that changes every second. @param {LiveFlag[]} flags */
function verdict(flags) {
  const services = flags.flatMap((one) => one.services);
  if (!services.some(({ reads }) => reads > 0)) return flags.length > 0 ? unread(flags) : '';
  const moved = flags.filter((one) => one.services.some(moves)).length;
  const isPartial =
    services.some(({ reads }) => reads === 0) || flags.some(({ usage }) => usage === 'unknown');
  const where = flags.length > 1 ? ` in ${moved} of ${counted(flags.length, 'flag')}` : '';
  return `${moved > 0 ? `Results change${where}` : 'No change in the reads so far'}${isPartial ? '; some are unknown' : ''}`;
}

/** Replaces only the nodes that differ, so that a selection and a screen reader keep their place. @param {Node} shown @param {Node} wanted */
function patchChildren(shown, wanted) {
  const children = [...wanted.childNodes];
  for (const extra of [...shown.childNodes].slice(children.length)) extra.remove();
  for (const [at, child] of children.entries()) {
    const old = shown.childNodes[at];
    if (!old) shown.appendChild(child);
    else if (old.cloneNode().isEqualNode(child.cloneNode())) patchChildren(old, child);
    else old.replaceWith(child);
  }
}

/**
 * Polls until the page is left, `closed` aborts, or no more counts can come. In a dialog, `flagCount` fixes the height that it has once there are reads.
 * @type {(page: Page, closed: AbortSignal, flagCount: number, request: (signal: AbortSignal) => Promise<LiveReview | undefined>) => HTMLElement}
 */
export const liveReview = (page, closed, flagCount, request) => {
  const finished = new AbortController();
  const signal = AbortSignal.any([page.signal, closed, finished.signal]);
  const status = h('span', { role: 'status' }, 'Asking clients …');
  const elapsed = h('small');
  const lines = h('div', {
    class: 'live-lines',
    role: 'group',
    tabindex: 0,
    'aria-label': 'Reads by flag and service',
  });
  const element = h(
    'section',
    { class: `live-review unread${flagCount > 1 ? ' tall' : ''}`, 'aria-label': 'Live review' },
    h('header', null, h('h3', null, 'Live review'), status, elapsed),
    lines,
  );
  const say = (/** @type {string} */ text) => patchChildren(status, h('span', null, text));
  /** @param {unknown} explanation */
  const collapse = (explanation) => {
    finished.abort();
    // The dialog keeps its height, so that its buttons stay under the pointer.
    const dialog = element.closest('dialog');
    if (dialog) dialog.style.minHeight = `min(${dialog.getBoundingClientRect().height}px, 92vh)`;
    fill(element, explanation).className = 'live-absent';
  };
  poll(
    signal,
    EVERY_MS,
    () => Promise.all([request(signal), page.store.list('flag')]),
    (found) => {
      lines.classList.toggle('outdated', found instanceof Error);
      if (found instanceof api.Problem && (found.isForNow || found.isUnknown))
        return say(`Retrying: ${found.message}`);
      if (found instanceof Error) return collapse(hint(`No live review: ${found.message}`));
      const [review, configs] = found;
      if (!review) return collapse(hint('No live review: this node must be upgraded first.'));
      const { environments } = withPlainNumbers(review);
      const views = environments.map((one) => environmentView(one, configs));
      if (environments.every(({ state }) => state === 'unavailable')) return collapse(views);
      if (environments.every(({ state }) => ['ended', 'unavailable'].includes(state)))
        finished.abort();
      patchChildren(lines, h('div', null, views));
      if (environments.some(hasNews)) element.classList.remove('unread');
      fill(elapsed, `${Math.max(...environments.map(({ seconds }) => seconds))} s`);
      return say(verdict(environments.filter(hasCounts).flatMap(({ flags }) => flags)));
    },
  );
  return element;
};

/** The live review of a pending change, unless it has started. @type {(page: Page, closed: AbortSignal, item: Item<PendingChange>, flagCount?: number) => HTMLElement | false} */
export const pendingLiveReview = (page, closed, item, flagCount = 1) =>
  isOpen(item) &&
  !item.value.step &&
  liveReview(page, closed, flagCount, (signal) =>
    api.ask(api.path('pending-changes', item.key, 'live'), {}, signal),
  );

/** The same on a page, where the change may be edited, start or end. @param {Page} page @param {() => Item<PendingChange>} current */
export function followLiveReview(page, current) {
  const element = h('div');
  let outdated = new AbortController();
  let version = 0;
  const follow = () => {
    if (current().version === version) return;
    version = current().version;
    outdated.abort();
    outdated = new AbortController();
    fill(element, pendingLiveReview(page, outdated.signal, current()));
  };
  page.onChange(follow);
  follow();
  return element;
}
