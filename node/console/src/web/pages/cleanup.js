// @ts-check
// The flags to remove, as the node judges them across all environments.

import { path, read } from '../api.js';
import { problem } from '../change.js';
import { counted, h, moment } from '../dom.js';
import { actorName } from '../ui/authors.js';
import { bulkSelection } from '../ui/bulk.js';
import { button } from '../ui/controls.js';
import { Filters, labelsIn } from '../ui/filters.js';
import { badge, heading, hint, linkTo, notice, pagedTable, refill, row } from '../ui/layout.js';
/** @import { CleanupItem, CleanupList } from '../openapi.js' */
/** @import { Item, Json, Page } from '../store.js' */

const REASONS = [
  ['', 'Any reason'],
  ['overdue', 'Overdue'],
  ['unused', 'Unused'],
  ['rolled_out', 'Rolled out'],
  ['withdrawn', 'Withdrawn'],
];

/** The address may hold any other period that the node accepts. */
const PERIODS = [
  ['7d', '7 days'],
  ['', '30 days'],
  ['90d', '90 days'],
];

/** A flag's project, owner and removal date. @param {Json} flag */
function ownership({ project, owner, remove_by: date }) {
  const isOverdue = date < new Date().toISOString().slice(0, 10);
  return [
    project ?? hint('No project'),
    owner && hint(`Owner: ${owner}`),
    date &&
      h(
        'p',
        { class: isOverdue ? 'warn' : 'about' },
        isOverdue ? 'Overdue since ' : 'Remove by ',
        h('span', { class: 'date' }, date),
      ),
  ];
}

/** @param {CleanupItem} item */
function nextStep({ can_archive: canArchive, needed_by: users, usage, advice = [] }) {
  if (canArchive) return 'It can be archived.';
  if (users) return `Still needed by ${users.join(', ')}.`;
  if (advice.length > 0)
    return advice.map((text) => h('p', null, `${text[0].toUpperCase()}${text.slice(1)}.`));
  if (usage === 'new') return 'It was created within the period, so it is too early to tell.';
  return 'It may still be in use.';
}

/** Each doubt once, with the environments that have it. @param {string[]} doubts Each is `environment: text`. */
function joinedDoubts(doubts) {
  const parts = doubts.map((doubt) => doubt.match(/^(\S+): (.*)$/s)?.slice(1) ?? ['', doubt]);
  return [...Map.groupBy(parts, ([, text]) => text)].map(([text, own]) => {
    const names = own.map(([env]) => env).filter(Boolean);
    return names.length > 0 ? `${text} (${names.join(', ')})` : text;
  });
}

/** @param {Page} page */
export async function cleanupPage(page) {
  const allowed = {
    project: null,
    owner: null,
    no: null,
    reason: REASONS,
    period: null,
    page: null,
  };
  const filters = new Filters(page, 'cleanup', allowed);
  const flags = await page.store.list('flag');
  const definitions = () => [...flags.values()].map(({ value }) => value);
  const list = h('div');
  /** @type {CleanupList | Error | undefined} */
  let survey;
  let latest = 0;

  /** @returns {Promise<CleanupList | Error>} */
  async function load() {
    latest += 1;
    const mine = latest;
    const found = await read(path('cleanup'), { period: filters.get('period') }, page.signal).catch(
      (why) => why,
    );
    if (mine === latest) {
      survey = found;
      redraw();
    }
    return found;
  }
  function reload() {
    survey = undefined;
    redraw();
    load();
  }
  /** A flag may have come into use since the list was loaded. @param {string[]} keys */
  async function check(keys) {
    const found = await load();
    if (found instanceof Error) throw found;
    const safe = new Set(found.items.filter((item) => item.can_archive).map(({ key }) => key));
    const refused = keys.filter((key) => !safe.has(key));
    if (refused.length === 0) return;
    throw new Error(
      `Nothing was changed. No longer safe to archive: ${refused.join(', ')}. Clear the selection.`,
    );
  }
  const selection = await bulkSelection(page, flags, redraw, { actions: ['Archive'], check });

  /** @param {{item: CleanupItem, flag: Item}} entry */
  const cells = ({ item, flag }) => [
    [
      selection.box(flag),
      linkTo(page, 'flags', flag.key),
      item.created_at &&
        hint(
          'Created ',
          moment(item.created_at),
          ` by ${actorName(item.created_by ?? 'an unknown actor')}`,
        ),
    ],
    ownership(flag.value),
    REASONS.filter(([reason]) => item.reasons.includes(reason)).map(([, label]) => [
      badge(label, 'warn'),
      ' ',
    ]),
    [badge(item.usage), item.last_used_at && hint('Last used ', moment(item.last_used_at))],
    nextStep(item),
  ];
  function draw() {
    const fault = filters.fault(definitions());
    if (fault) return fault;
    if (!survey) return hint('Loading …');
    if (survey instanceof Error) return problem(survey);
    const reason = filters.get('reason');
    const found = survey.items.flatMap((item) => {
      const flag = flags.get(item.key);
      const isWanted =
        flag && filters.matchesLabels(flag.value) && (!reason || item.reasons.includes(reason));
      return isWanted && !flag.value.archived ? [{ item, flag }] : [];
    });
    const doubts = joinedDoubts(survey.unknown_because);
    return [
      doubts.length > 0 &&
        notice(`A flag whose usage is unknown does not count as unused: ${doubts.join('; ')}.`),
      h(
        'div',
        { class: 'heading' },
        hint(counted(found.length, 'flag'), ' ', filters.clearLink()),
        selection.offer(found.filter(({ item }) => item.can_archive).map(({ flag }) => flag)),
      ),
      found.length > 0 &&
        pagedTable(['Flag', 'Ownership', 'Reason', 'Usage', 'Next step'], found, cells, filters),
    ];
  }
  function redraw() {
    refill(list, draw());
  }

  page.onChange(redraw);
  reload();
  return [
    heading('Cleanup', button('Refresh', reload)),
    hint(
      'Flags that are overdue, unused, fully rolled out or withdrawn, judged across all environments. Permanent flags are left out.',
    ),
    h(
      'div',
      { class: 'filters' },
      row(
        ['project', 'owner'].map((name) =>
          filters.labelSelect(name, labelsIn(definitions(), name), redraw),
        ),
        filters.select('Listed as', 'reason', redraw),
        filters.select('Period', 'period', reload, PERIODS),
      ),
    ),
    list,
    selection.bar,
  ];
}
