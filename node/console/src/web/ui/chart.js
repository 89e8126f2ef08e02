// @ts-check
// A stacked chart of counts over time. It is updated in place, so the focus and the selected bucket survive a poll.

import { capitalized, fill, h, shortTime } from '../dom.js';
import { scaleFor, svg } from './plots.js';

/**
 * @typedef {{label: string, tone: string, counts: number[]}} Series `tone` is a class that sets `--series`.
 * @typedef {{at: number, label: string}} Mark An event, at a time in milliseconds.
 * @typedef {{start: number, stepMs: number, buckets: number, series: Series[], marks: Mark[]}} ChartData
 */

/** In pixels, as in the style sheet. */
const HEIGHT = 200;
/** The distances between labeled times, in minutes. The least that needs no more than `TICKS_MAX` applies. */
const TICK_MINUTES = [5, 30, 240, 1440, 7 * 1440];
const TICKS_MAX = 6;
/** Events within this fraction of the width share a number, which would otherwise cover the one before. */
const NEAR = 0.06;
/** Of the events that share a number. Pointing at the chart shows the others. */
const NAMED_MAX = 3;
/** More buckets are too narrow for gaps. */
const SPACED_MAX = 200;

/** Round local times, with their labels. @param {number} start @param {number} spanMs */
function timeTicks(start, spanMs) {
  const minutes = TICK_MINUTES.find((one) => spanMs <= one * 60_000 * TICKS_MAX) ?? spanMs / 60_000;
  const stepMs = minutes * 60_000;
  const offsetMs = new Date(start).getTimezoneOffset() * 60_000;
  /** @type {Intl.DateTimeFormatOptions} */
  const format =
    minutes < 1440 ? { hour: 'numeric', minute: '2-digit' } : { month: 'short', day: 'numeric' };
  const ticks = [];
  for (
    let at = Math.ceil((start - offsetMs) / stepMs) * stepMs + offsetMs;
    at < start + spanMs;
    at += stepMs
  ) {
    ticks.push({ at, label: new Date(at).toLocaleString(undefined, format) });
  }
  return ticks;
}

/** @param {Mark[]} marks @param {number} spanMs */
function nearGroups(marks, spanMs) {
  /** @type {Mark[][]} */
  const groups = [];
  for (const mark of marks.toSorted((a, b) => a.at - b.at)) {
    const last = groups.at(-1);
    if (last && mark.at - last[0].at < NEAR * spanMs) last.push(mark);
    else groups.push([mark]);
  }
  return groups;
}

/** @param {Pick<Series, 'label' | 'tone'>} series */
export const legendEntry = ({ label, tone }) => h('span', { class: `legend ${tone}` }, label);

export class TimeChart {
  /** @type {ChartData} */
  #data = { start: 0, stepMs: 1, buckets: 1, series: [], marks: [] };

  /** The time that the user points at. Without one, the readout shows the last bucket with a count. @type {number | undefined} */
  #selectedAt;

  #unit;
  #bars = svg('g', { class: 'bars' });
  #marks = svg('svg', { class: 'marks', 'aria-hidden': true });
  #cursor = svg('rect', { class: 'cursor', width: 1, height: HEIGHT });
  #grid = svg('svg', { class: 'axes', 'aria-hidden': true });
  /** In this picture a bucket is 1 wide. Text would be stretched in it, so axes and marks have their own. */
  #picture = svg(
    'svg',
    { preserveAspectRatio: 'none', 'aria-hidden': true },
    this.#bars,
    this.#cursor,
  );
  #empty = h('p', { class: 'nothing' });
  #scale = h('p', { class: 'about' });
  #events = h('ol', { class: 'events', 'aria-label': 'Changes in this period' });
  #readout = h('div', { class: 'readout' });
  #plot;

  /** @param {string} label @param {string} unit What is counted, in the plural. */
  constructor(label, unit) {
    this.#unit = unit;
    this.#plot = h(
      'div',
      {
        class: 'plot',
        role: 'slider',
        tabindex: 0,
        'aria-label': label,
        'aria-valuemin': 0,
        onkeydown: (/** @type {KeyboardEvent} */ event) => this.#onKey(event),
        onpointerdown: (/** @type {PointerEvent} */ event) => this.#onPointer(event),
        onpointermove: (/** @type {PointerEvent} */ event) => this.#onPointer(event),
      },
      this.#grid,
      this.#picture,
      this.#marks,
      this.#empty,
    );
    this.element = h(
      'div',
      { class: 'chart' },
      this.#scale,
      this.#plot,
      this.#readout,
      this.#events,
    );
  }

  /** @param {ChartData} data */
  update(data) {
    if (data.stepMs !== this.#data.stepMs || data.buckets !== this.#data.buckets)
      this.#selectedAt = undefined;
    this.#data = data;
    const { stepMs, buckets, series } = data;
    const sums = Array.from({ length: buckets }, (_, bucket) =>
      series.reduce((sum, one) => sum + one.counts[bucket], 0),
    );
    const scale = scaleFor(Math.max(1, ...sums));
    const per = stepMs === 60_000 ? 'minute' : 'hour';
    this.#picture.setAttribute('viewBox', `0 0 ${buckets} ${HEIGHT}`);
    this.#drawBars(scale);
    this.#drawAxes(scale);
    this.#drawMarks();
    fill(this.#empty, series.length === 0 && `No ${this.#unit} in this period.`);
    fill(this.#scale, `${capitalized(this.#unit)} per ${per}`);
    this.#showSelection();
  }

  /** @param {number} at */
  #x(at) {
    const { start, stepMs, buckets } = this.#data;
    return `${(100 * (at - start)) / (buckets * stepMs)}%`;
  }

  /** @param {number} scale */
  #drawAxes(scale) {
    const { start, stepMs, buckets } = this.#data;
    // A scale starts with 1, 2 or 5, so these parts are whole and round.
    const parts = Math.min(scale, String(scale).startsWith('2') ? 4 : 5);
    const counts = Array.from({ length: parts + 1 }, (_, part) => {
      const y = HEIGHT * (1 - part / parts);
      const label = ((scale * part) / parts).toLocaleString(undefined, { notation: 'compact' });
      return [
        svg('line', { class: 'grid', x1: 0, x2: '100%', y1: y, y2: y }),
        svg('text', { class: 'count', x: -8, y: y + 4 }, label),
      ];
    });
    const times = timeTicks(start, buckets * stepMs).map(({ at, label }) =>
      svg(
        'g',
        { class: 'time' },
        svg('line', { x1: this.#x(at), x2: this.#x(at), y1: HEIGHT, y2: HEIGHT + 5 }),
        svg('text', { x: this.#x(at), y: HEIGHT + 19 }, label),
      ),
    );
    fill(this.#grid, counts, times);
  }

  /** Each event has a line. The number above it is that of its label below the chart. */
  #drawMarks() {
    const { stepMs, buckets, marks } = this.#data;
    const groups = nearGroups(marks, buckets * stepMs);
    fill(
      this.#marks,
      groups.map((group, at) => [
        group.map((mark) =>
          svg('line', { x1: this.#x(mark.at), x2: this.#x(mark.at), y1: -4, y2: HEIGHT }),
        ),
        svg('circle', { cx: this.#x(group[0].at), cy: -12, r: 9 }),
        svg('text', { x: this.#x(group[0].at), y: -8 }, String(at + 1)),
      ]),
    );
    fill(
      this.#events,
      groups.map((group, at) =>
        h(
          'li',
          null,
          h('span', { class: 'number' }, String(at + 1)),
          h('span', { class: 'about' }, shortTime(group[0].at)),
          ' ',
          group.length > NAMED_MAX && `${group.length - NAMED_MAX} earlier; `,
          group
            .slice(-NAMED_MAX)
            .map(({ label }) => label)
            .join('; '),
        ),
      ),
    );
  }

  /** @param {number} scale */
  #drawBars(scale) {
    const isSpaced = this.#data.buckets <= SPACED_MAX;
    const width = isSpaced ? 0.8 : 1;
    this.#bars.classList.toggle('dense', !isSpaced);
    const tops = new Array(this.#data.buckets).fill(HEIGHT);
    fill(
      this.#bars,
      this.#data.series.map(({ tone, counts }) => {
        const boxes = counts.map((count, bucket) => {
          // Even a tiny share must be visible.
          const height = count > 0 ? Math.max(1, (HEIGHT * count) / scale) : 0;
          tops[bucket] -= height;
          return count > 0
            ? `M${bucket + (1 - width) / 2} ${tops[bucket]}h${width}v${height}h${-width}z`
            : '';
        });
        return svg('path', { class: tone, d: boxes.join('') });
      }),
    );
  }

  /** The bucket that holds a time, or the nearest one. @param {number} at */
  #bucketOf(at) {
    const { start, stepMs, buckets } = this.#data;
    return Math.max(0, Math.min(buckets - 1, Math.floor((at - start) / stepMs)));
  }

  #selected() {
    if (this.#selectedAt !== undefined) return this.#bucketOf(this.#selectedAt);
    const { series, buckets } = this.#data;
    const last = Math.max(
      ...series.map(({ counts }) => counts.findLastIndex((count) => count > 0)),
    );
    return last >= 0 ? last : buckets - 1;
  }

  /** @param {number} bucket */
  #select(bucket) {
    this.#selectedAt = this.#data.start + bucket * this.#data.stepMs;
    this.#showSelection();
  }

  #showSelection() {
    const { start, stepMs, buckets, series, marks } = this.#data;
    const bucket = this.#selected();
    const time = shortTime(start + bucket * stepMs);
    const counts = series.map(({ label, tone, counts }) => ({
      tone,
      label: `${label}: ${counts[bucket].toLocaleString()}`,
    }));
    const events = marks
      .filter(({ at }) => this.#bucketOf(at) === bucket)
      .map(({ label }) => ({ tone: 'event', label }));
    const entries = [...counts, ...events];
    this.#cursor.setAttribute('x', String(bucket));
    this.#plot.ariaValueMax = buckets - 1;
    this.#plot.ariaValueNow = bucket;
    this.#plot.ariaValueText = [time, ...entries.map(({ label }) => label)].join('; ');
    fill(this.#readout, h('b', null, time), entries.map(legendEntry));
  }

  /** @param {PointerEvent} event */
  #onPointer({ clientX }) {
    const { left, width } = this.#picture.getBoundingClientRect();
    this.#select(((clientX - left) / width) * this.#data.buckets);
  }

  /** @param {KeyboardEvent} event */
  #onKey(event) {
    const steps = {
      ArrowLeft: -1,
      ArrowDown: -1,
      ArrowRight: 1,
      ArrowUp: 1,
      PageDown: -10,
      PageUp: 10,
      Home: -Infinity,
      End: Infinity,
    };
    const step = steps[/** @type {keyof typeof steps} */ (event.key)];
    if (!step || event.altKey || event.metaKey) return;
    event.preventDefault();
    this.#select(Math.max(0, Math.min(this.#data.buckets - 1, this.#selected() + step)));
  }
}
