// @ts-check
// What clients read: the traffic of one flag, and their mistakes.

import { ask, path, read } from '../api.js';
import { capitalized, counted, fill, h, moment, shortTime } from '../dom.js';
import { TimeChart, legendEntry } from '../ui/chart.js';
import { select } from '../ui/controls.js';
import { variantLabel, variantTone } from '../ui/description.js';
import { hint, linkTo, notice, pagedTable, poll, polled, refill, table } from '../ui/layout.js';
/** @import { FlagConfig, FlagTraffic, Mistake, ResultSeries, ServiceReads, UsageList } from '../openapi.js' */
/** @import { Page } from '../store.js' */
/** @import { Mark } from '../ui/chart.js' */

/** Each request makes the node ask every member, and clients report only once a minute. */
const TRAFFIC_EVERY_MS = 5000;
const MISTAKES_EVERY_MS = 15_000;
const TITLES_MAX = 100;

/** By their length in minutes. */
const PERIODS = [
  ['15', '15 minutes'],
  ['180', '3 hours'],
  ['1440', '1 day'],
  ['43200', '30 days'],
];

/** These are counted beside another result, so they are no part of the total. */
const ATTRIBUTE_RESULTS = ['missing_attribute', 'wrong_attribute_type'];

/** @param {Pick<ServiceReads, 'result' | 'name'>} read @param {FlagConfig} [flag] */
const resultText = ({ result, name = '' }, flag) =>
  ({
    variant: variantLabel(flag, name),
    default: 'Default in the code',
    not_found: 'Flag not found',
    wrong_type: 'Read with the wrong type',
    missing_attribute: `Missing attribute ${name}`,
    wrong_attribute_type: `Attribute ${name} has the wrong type`,
    bulk: 'Reads all flags at once',
  })[result] ?? result;

/**
 * Makes a function that labels a flag's changes with their titles in the history. It asks again only for a change that it has not seen.
 * @param {Page} page @param {string} key
 */
function changeLabels(page, key) {
  const titles = new Map();
  const idOf = (/** @type {{kind: string, version: number}} */ { kind, version }) =>
    `${kind === 'overlay' ? 'policy' : kind} ${version}`;
  return async (/** @type {FlagTraffic} */ { changes, start }) => {
    if (changes.some((one) => !titles.has(idOf(one)))) {
      const query = {
        environment: page.env,
        flag: key,
        from: start,
        limit: TITLES_MAX,
        values: 'small',
        diff: 'lines',
      };
      // Without the history, the chart still says which object changed.
      const { items } = await read(path('audit'), query, page.signal).catch(() => ({ items: [] }));
      for (const one of changes)
        titles.set(
          idOf(one),
          items.find((line) => line.key === key && idOf(line) === idOf(one))?.title,
        );
    }
    return changes.map((one) => {
      const title = titles.get(idOf(one));
      const label =
        one.kind === 'flag'
          ? title === 'create'
            ? 'Created'
            : `Definition: ${title ?? 'changed'}`
          : capitalized(title ?? 'targeting changed');
      return { at: Date.parse(one.updated_at), label };
    });
  };
}

/**
 * The results that add up to all reads. A variant has the colour that it has in the targeting form.
 * @param {ResultSeries[]} series @param {FlagConfig} flag
 */
function servedSeries(series, flag) {
  return series
    .filter(({ result, total }) => total > 0 && !ATTRIBUTE_RESULTS.includes(result))
    .map((one) => ({
      ...one,
      label: resultText(one, flag),
      tone: one.result === 'variant' ? variantTone(flag, one.name ?? '') : `series-${one.result}`,
    }));
}

/** @param {ReturnType<typeof servedSeries>} served @param {ResultSeries[]} series */
function totalsTable(served, series) {
  const sum = served.reduce((reads, { total }) => reads + total, 0);
  /** @type {(label: unknown, one: ResultSeries) => unknown[]} */
  const cells = (label, { total, first_at: first }) => [
    label,
    total.toLocaleString(),
    `${((100 * total) / sum).toFixed(1)}%`,
    shortTime(Date.parse(first)),
  ];
  const faults = series.filter(({ result }) => ATTRIBUTE_RESULTS.includes(result));
  return (
    sum > 0 &&
    table(
      ['Result', 'Reads', 'Share', 'Since'],
      [
        ...served.map((one) => cells(legendEntry(one), one)),
        ...faults.map((one) =>
          cells(h('span', { class: 'warn' }, `Of these: ${resultText(one)}`), one),
        ),
      ],
    )
  );
}

/** @param {FlagTraffic} traffic @param {{at: number}} position @param {FlagConfig} flag */
function readersTable({ readers, defaults = [] }, position, flag) {
  if (readers.length === 0) return hint('No service reported a read in this period.');
  const services = [...Map.groupBy(readers, ({ service }) => service)].sort(([a], [b]) =>
    a.localeCompare(b),
  );
  return pagedTable(
    ['Read by', 'Default in the code', 'Running totals', 'Last read'],
    services,
    ([service, reads]) => [
      service,
      defaults.find((one) => one.service === service)?.values.join(' and ') ?? 'Unknown',
      reads.map((one) => h('div', null, `${resultText(one, flag)}: ${one.count.toLocaleString()}`)),
      moment(
        reads
          .map((one) => one.last_at)
          .sort()
          .at(-1),
      ),
    ],
    position,
  );
}

/** An element that is drawn again only if its data differs, so that a poll keeps selected text. */
function part() {
  const element = h('div');
  let shown = '';
  /** @type {(data: unknown, draw: () => unknown) => void} */
  const show = (data, draw) => {
    if (JSON.stringify(data) !== shown) refill(element, draw());
    shown = JSON.stringify(data);
  };
  return { element, show };
}

/**
 * A flag's traffic and its readers. They fill in later, since the node asks every member.
 * @param {Page} page @param {string} key @param {() => FlagConfig} flag @param {string} [createdAt]
 */
export function flagUsage(page, key, flag, createdAt) {
  const chart = new TimeChart(`Reads of ${key} over time`, 'reads');
  const [gaps, totals, readers] = [part(), part(), part()];
  const position = { at: 0 };
  const marksOf = changeLabels(page, key);
  let polling = new AbortController();
  let periodMs = 0;
  const failure = h('div', { role: 'status' }, hint('Loading …'));
  const content = h(
    'div',
    { hidden: true },
    gaps.element,
    chart.element,
    h('div', { class: 'columns' }, totals.element, readers.element),
  );

  /** @param {FlagTraffic & {marks: Mark[]} | Error} found */
  function show(found) {
    if (found instanceof Error) {
      fill(failure, notice(`Cannot update the usage: ${found.message}. Retrying …`));
      return;
    }
    fill(failure);
    content.hidden = false;
    const start = Date.parse(found.start);
    const stepMs = found.step_seconds * 1000;
    const series = servedSeries(found.series, flag());
    // The off variant is on top, so that the share that has the feature can be read from the axis.
    const stacked = series.toSorted(
      (a, b) => Number(a.tone === 'series-off') - Number(b.tone === 'series-off'),
    );
    chart.update({
      start,
      stepMs,
      buckets: periodMs / stepMs,
      series: stacked,
      marks: found.marks,
    });
    gaps.show(
      found.gaps,
      () =>
        found.gaps.length > 0 &&
        h(
          'div',
          { class: 'notice' },
          'These counts may be too low:',
          h(
            'ul',
            null,
            found.gaps.map((gap) => h('li', null, gap)),
          ),
        ),
    );
    totals.show([series, found.series], () => totalsTable(series, found.series));
    readers.show([found.readers, found.defaults], () => readersTable(found, position, flag()));
  }

  /** @param {string} minutes */
  function follow(minutes) {
    polling.abort();
    polling = new AbortController();
    periodMs = Number(minutes) * 60_000;
    const signal = AbortSignal.any([page.signal, polling.signal]);
    const request = async () => {
      const found = await ask(
        path('environments', page.env, 'flags', key, 'usage'),
        { period: `${minutes}m` },
        signal,
      );
      return { ...found, marks: await marksOf(found) };
    };
    return poll(signal, TRAFFIC_EVERY_MS, request, show);
  }
  const [[shortest], [usual]] = PERIODS;
  const first =
    Date.now() - Date.parse(createdAt ?? '') < Number(shortest) * 60_000 ? shortest : usual;
  follow(first);
  return h(
    'section',
    { class: 'card' },
    h(
      'div',
      { class: 'heading' },
      h('h2', null, 'Traffic'),
      select('Period', first, PERIODS, follow),
    ),
    failure,
    content,
  );
}

/** @param {Page} page @param {Mistake} mistake */
function mistakeText(page, { exists, nearest, reads, other_flags: others }) {
  if (others) return `${resultText(reads)}, also in ${counted(others, 'other flag')}`;
  if (reads.result !== 'not_found') return resultText(reads);
  if (exists)
    return `The flag is archived, has no targeting in ${page.env}, or is not sent to this service.`;
  return ['No such flag.', nearest && [' Did you mean ', linkTo(page, 'flags', nearest), '?']];
}

/** The mistakes of the last hour, in the node's order. @param {Page} page */
export function mistakeList(page) {
  const position = { at: 0 };
  /** @param {UsageList} found */
  const draw = ({ mistakes = [], mistakes_total: total = 0 }) =>
    total > 0 && [
      h('h2', null, 'Mistakes in the last hour'),
      total > mistakes.length &&
        hint(`The first ${mistakes.length} of ${counted(total, 'mistake')}.`),
      pagedTable(
        ['Service', 'Flag', 'Mistake', 'Running total', 'Last read'],
        mistakes,
        (one) => [
          one.reads.service,
          one.exists ? linkTo(page, 'flags', one.flag) : h('code', null, one.flag),
          mistakeText(page, one),
          one.reads.count.toLocaleString(),
          moment(one.reads.last_at),
        ],
        position,
      ),
    ];
  return polled(page, path('environments', page.env, 'usage'), MISTAKES_EVERY_MS, draw, {
    period: '1h',
  });
}
