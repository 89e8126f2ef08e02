// @ts-check
// A stacked chart of counts over time. It is updated in place, so the focus and the selected bucket survive a poll.

import { fill, h, shortTime } from '../dom.js';
import { scaleFor, svg } from './plots.js';

/**
 * @typedef {{label: string, tone: string, counts: number[]}} Series `tone` is a class that sets `--series`.
 * @typedef {{at: number, label: string}} Mark An event, at a time in milliseconds.
 * @typedef {{start: number, stepMs: number, buckets: number, series: Series[], marks: Mark[]}} ChartData
 */

/** In pixels, as in the style sheet. */
const HEIGHT = 200;

/** @param {Pick<Series, 'label' | 'tone'>} series */
export const legendEntry = ({ label, tone }) => h('span', { class: `legend ${tone}` }, label);

export class TimeChart {
  /** @type {ChartData} */
  #data = { start: 0, stepMs: 1, buckets: 1, series: [], marks: [] };

  /** The time that the user points at. Without one, the readout shows the last bucket with a count. @type {number | undefined} */
  #selectedAt;

  #unit;
  #bars = svg('g', { class: 'bars' });
  #marks = svg('g', { class: 'marks' });
  #cursor = svg('rect', { class: 'cursor', width: 1, height: HEIGHT });
  /** In this picture a bucket is 1 wide. */
  #picture = svg('svg', { preserveAspectRatio: 'none', 'aria-hidden': true }, this.#bars, this.#cursor, this.#marks);
  #empty = h('p', { class: 'nothing' });
  #scale = h('p', { class: 'about' });
  #times = h('div', { class: 'times about' });
  #readout = h('div', { class: 'readout' });
  #plot;

  /** @param {string} label @param {string} unit What is counted, in the plural. */
  constructor(label, unit) {
    this.#unit = unit;
    this.#plot = h('div', {
      class: 'plot', role: 'slider', tabindex: 0, 'aria-label': label, 'aria-valuemin': 0,
      onkeydown: (/** @type {KeyboardEvent} */ event) => this.#onKey(event),
      onpointerdown: (/** @type {PointerEvent} */ event) => this.#onPointer(event),
      onpointermove: (/** @type {PointerEvent} */ event) => this.#onPointer(event),
    }, this.#picture, this.#empty);
    this.element = h('div', { class: 'chart' }, this.#scale, this.#plot, this.#times, this.#readout);
  }

  /** @param {ChartData} data */
  update(data) {
    if (data.stepMs !== this.#data.stepMs || data.buckets !== this.#data.buckets) this.#selectedAt = undefined;
    this.#data = data;
    const { start, stepMs, buckets, series, marks } = data;
    const sums = Array.from({ length: buckets }, (_, bucket) => series.reduce((sum, one) => sum + one.counts[bucket], 0));
    const scale = scaleFor(Math.max(1, ...sums));
    const per = stepMs === 60_000 ? 'minute' : 'hour';
    this.#picture.setAttribute('viewBox', `0 0 ${buckets} ${HEIGHT}`);
    this.#drawBars(scale);
    fill(this.#marks, marks.map(({ at }) => {
      const x = (at - start) / stepMs;
      return svg('line', { x1: x, x2: x, y1: 0, y2: HEIGHT });
    }));
    fill(this.#empty, series.length === 0 && `No ${this.#unit} in this period.`);
    fill(this.#scale, series.length > 0 && `${scale.toLocaleString()} per ${per}`);
    fill(this.#times, [0, 0.5, 1].map((part) => h('span', null, shortTime(start + part * buckets * stepMs))));
    this.#showSelection();
  }

  /** @param {number} scale */
  #drawBars(scale) {
    const tops = new Array(this.#data.buckets).fill(HEIGHT);
    fill(this.#bars, this.#data.series.map(({ tone, counts }) => {
      const boxes = counts.map((count, bucket) => {
        const height = (HEIGHT * count) / scale;
        tops[bucket] -= height;
        return count > 0 ? `M${bucket} ${tops[bucket]}h1v${height}h-1z` : '';
      });
      return svg('path', { class: tone, d: boxes.join('') });
    }));
  }

  /** The bucket that holds a time, or the nearest one. @param {number} at */
  #bucketOf(at) {
    const { start, stepMs, buckets } = this.#data;
    return Math.max(0, Math.min(buckets - 1, Math.floor((at - start) / stepMs)));
  }

  #selected() {
    if (this.#selectedAt !== undefined) return this.#bucketOf(this.#selectedAt);
    const { series, buckets } = this.#data;
    const last = Math.max(...series.map(({ counts }) => counts.findLastIndex((count) => count > 0)));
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
    const counts = series.map(({ label, tone, counts }) => ({ tone, label: `${label}: ${counts[bucket].toLocaleString()}` }));
    const events = marks.filter(({ at }) => this.#bucketOf(at) === bucket).map(({ label }) => ({ tone: 'event', label }));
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
    const steps = { ArrowLeft: -1, ArrowDown: -1, ArrowRight: 1, ArrowUp: 1, PageDown: -10, PageUp: 10, Home: -Infinity, End: Infinity };
    const step = steps[/** @type {keyof typeof steps} */ (event.key)];
    if (!step || event.altKey || event.metaKey) return;
    event.preventDefault();
    this.#select(Math.max(0, Math.min(this.#data.buckets - 1, this.#selected() + step)));
  }
}
