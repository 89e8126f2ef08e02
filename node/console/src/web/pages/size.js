// @ts-check
// The node's estimate of how long a new experiment needs.

import { path, read } from '../api.js';
import { fill, h } from '../dom.js';
import { explained, numberField } from '../ui/controls.js';
import { folded, row } from '../ui/layout.js';
/** @import { Metric } from '../openapi.js' */
/** @import { Item, Json, Page } from '../store.js' */

/** A moving slider asks for no estimate until it has rested this long. */
const REST_MS = 200;

/**
 * What the user has entered in place of stored events.
 * @typedef {{metric?: string, percent?: number, mean?: number, deviation?: number, daily?: number}} Assumed
 */

/** The fields of a start that carry those. @param {Assumed | undefined} assumed @param {string} metric */
export function sizeInputs(assumed, metric) {
  if (!assumed) return {};
  // A baseline belongs to the metric for which it was entered.
  if (assumed.metric !== metric) return { daily_subjects: assumed.daily };
  return {
    baseline: assumed.percent === undefined ? assumed.mean : assumed.percent / 100,
    baseline_deviation: assumed.deviation,
    daily_subjects: assumed.daily,
  };
}

/** @param {Assumed} assumed @param {Metric} metric */
function inputFields(assumed, metric) {
  const optional = { min: 0, placeholder: 'From events' };
  const isRate = metric.kind === 'conversion' && !metric.denominator;
  return row(
    isRate
      ? numberField('Baseline %', assumed, 'percent', { ...optional, max: 100 })
      : [
          numberField('Baseline mean', assumed, 'mean', optional),
          numberField('Standard deviation', assumed, 'deviation', optional),
        ],
    explained(
      numberField('Daily subjects', assumed, 'daily', optional),
      'New subjects a day, at 100% of the traffic.',
    ),
  );
}

/** @param {Page} page @param {Json} values @param {Map<string, Item<Metric>>} metrics @param {() => Json} startBody */
export function sizeEstimate(page, values, metrics, startBody) {
  const text = h('p', { role: 'status', 'aria-label': 'Estimated length' });
  const inputs = h('div');
  /** @type {string | undefined} */
  let shownMetric;
  let asked = '';
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  let timer;

  /** @param {string} sentence */
  const show = (sentence, style = 'about') => {
    text.className = style;
    fill(text, `${sentence[0].toUpperCase()}${sentence.slice(1)}.`);
  };

  function drawInputs() {
    const metric = metrics.get(values.primary)?.value;
    if (!metric || shownMetric === values.primary) return;
    shownMetric = values.primary;
    if (values.assumed?.metric !== shownMetric)
      values.assumed = { metric: shownMetric, daily: values.assumed?.daily };
    const isGiven = Object.values(sizeInputs(values.assumed, values.primary)).some(Boolean);
    fill(
      inputs,
      folded('Baseline and daily subjects', isGiven, inputFields(values.assumed, metric)),
    );
  }

  async function load() {
    drawInputs();
    if (!values.flag || !values.primary || !values.target) {
      asked = '';
      return show(
        'to see how long the test takes, choose a flag, a primary metric and a target effect',
      );
    }
    const body = startBody();
    const question = JSON.stringify(body);
    if (question === asked) return;
    asked = question;
    const where = `${path('environments', page.env, 'experiments', 'new-experiment')}:estimate`;
    const size = await read(where, {}, page.signal, body).catch((why) => ({
      text: `no estimate: ${why.message}`,
      ends_too_soon: false,
    }));
    // A later question has its own answer.
    if (question === asked) show(size.text, size.ends_too_soon ? 'notice warning' : 'about');
  }

  function update() {
    clearTimeout(timer);
    timer = setTimeout(() => load().catch((why) => show(`no estimate: ${why.message}`)), REST_MS);
  }

  update();
  return { element: h('div', null, text, inputs), update };
}
