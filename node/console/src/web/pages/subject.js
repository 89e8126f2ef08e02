// @ts-check
// What every flag serves to one subject. These evaluations are trials: they count neither as use nor as exposures.

import { evaluate, path } from '../api.js';
import { counted, fill, h } from '../dom.js';
import { form, input, select, submit } from '../ui/controls.js';
import { isGuard } from '../ui/description.js';
import { badge, heading, hint, notice, pagedTable, refill, row } from '../ui/layout.js';
import { numberNotices, subjectFields, testSubject, variantView } from '../ui/subject.js';
/** @import { Evaluation, EvaluationList, FlagConfig } from '../openapi.js' */
/** @import { Item, Json, Page } from '../store.js' */

/** @type {(env: string, subject: Json) => Promise<EvaluationList[]>} */
const evaluateAll = async (env, subject) => {
  /** @type {EvaluationList[]} */
  const pages = [];
  const query = new URLSearchParams({ limit: '10000' });
  do {
    const found = await evaluate(`${path('environments', env, 'evaluate')}?${query}`, subject);
    pages.push(/** @type {EvaluationList} */ (found));
    query.set('after', pages.at(-1)?.next ?? '');
  } while (pages.at(-1)?.next);
  return pages;
};

/**
 * The node lists only the flags that an environment serves. This adds the others, with the result that applications get.
 * @type {(env: string, items: Evaluation[], flags: Map<string, Item<FlagConfig>>) => Evaluation[]}
 */
const withUnserved = (env, items, flags) => {
  const served = new Set(items.map(({ flag }) => flag));
  const others = [...flags.values()].filter(({ key }) => !served.has(key)).map(({ key, value }) => /** @type {Evaluation} */ ({
    flag: key, variant: null, reason: 'FLAG_NOT_FOUND', detail: value.archived ? 'Archived' : `No targeting in ${env}`,
  }));
  return [...items, ...others].sort((a, b) => (a.flag < b.flag ? -1 : 1));
};

/** @param {Page} page @param {Evaluation[]} items */
function results(page, items) {
  const state = { at: 0, text: '', reason: '' };
  const list = h('div');
  /** @param {Evaluation} item */
  const cells = ({ flag, variant, value, reason, rule_id: rule, experiment, detail }) => [
    h('a', { href: page.link('flags', flag, 'explain') }, flag),
    variant === null ? 'The default in the code' : variantView(variant, value),
    [badge(reason), rule && hint(`Rule ${rule}`), experiment && hint(isGuard(experiment) ? 'In a guarded rollout' : `Experiment ${experiment}`), hint(detail)],
  ];
  const show = (/** @type {Json} */ changes) => {
    const { text, reason } = Object.assign(state, changes, { at: 0 });
    const found = items.filter((item) => item.flag.toLowerCase().includes(text) && (!reason || item.reason === reason));
    const table = found.length > 0 && pagedTable(['Flag', 'Serves', 'Reason'], found, cells, state);
    return refill(list, [hint(counted(found.length, 'flag')), table]);
  };
  const reasons = [...new Set(items.map(({ reason }) => reason))].sort();
  const search = (/** @type {string} */ text) => show({ text: text.trim().toLowerCase() });
  return [row(
    input('Search', '', search, { type: 'search', placeholder: 'Flag key' }),
    select('Reason', '', [['', 'All reasons'], ...reasons], (reason) => show({ reason })),
  ), show({})];
}

/** @param {Page} page */
export function subjectPage(page) {
  const output = h('div');
  const changed = h('div', { role: 'status' });
  let shownVersion = Infinity;
  async function run() {
    shownVersion = Infinity;
    fill(output);
    fill(changed);
    const subject = testSubject();
    await page.refresh();
    // A flag that is created during the evaluation must not count as one without targeting.
    const flags = new Map(await page.store.list('flag'));
    const pages = await evaluateAll(page.env, subject);
    const [{ version, ignored }] = pages;
    shownVersion = version;
    fill(
      output, h('h2', null, `${subject.subject_key || 'No subject key'} in ${page.env}, at version ${version}`),
      pages.some(({ freshness }) => freshness !== 'FRESH') && notice('This node may be behind. The results are stale.'),
      ignored && notice(`Unusable values were ignored: ${ignored.join(', ')}.`), numberNotices(),
      results(page, withUnserved(page.env, pages.flatMap(({ items }) => items), flags)),
    );
  }
  page.onChange(() => {
    if (page.store.version > shownVersion) fill(changed, notice('The configuration has changed. Evaluate again.'));
  });
  return [
    heading('Subject'), hint(`What one subject gets from every flag in ${page.env}. Open a flag to see why.`),
    form(run, row(subjectFields(), submit('Evaluate'))), changed, output,
  ];
}
