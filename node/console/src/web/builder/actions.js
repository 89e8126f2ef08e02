// @ts-check
// The menu of a flag's rule: pause it, resume it, or copy it to another environment.

import { path, read } from '../api.js';
import { mayEdit } from '../session.js';
import { orderedEnvironments } from '../ui/columns.js';
import { isGuard } from '../ui/description.js';
import { counterpart } from '../ui/difference.js';
import { review } from '../ui/review.js';
import { sharesOf } from '../ui/sentences.js';
/** @import { Item, Json, Page } from '../store.js' */
/** @import { MenuItem } from '../ui/menu.js' */

/** Resume looks through this many changes of the policy. */
const CHANGES_MAX = 100;

/** @param {Json} rule @param {string} off */
const isPaused = ({ serve }, off) => sharesOf(serve).every(([variant]) => variant === off);

/** What a rule served before its pause, with the same buckets. @param {Page} page @param {string} key @param {Json} rule @param {string} off */
async function earlierServe(page, key, rule, off) {
  const { items } = await read(path('audit'), { kind: 'policy', environment: page.env, key, limit: CHANGES_MAX });
  const policies = /** @type {Json[]} */ (items.flatMap(({ before, after }) => [after, before]));
  const found = policies.map((policy) => counterpart(rule, policy?.rules)).find((old) => old && !isPaused(old, off));
  if (!found) throw new Error('The history has nothing else that this rule served. Choose a variant or a percentage instead.');
  return found.serve;
}

/**
 * A split is sent as percentages, so that the node keeps the subjects who have the variant in the target.
 * @param {Page} page @param {Item} flag @param {Json} rule @param {string} environment
 */
async function copyRule(page, flag, rule, environment) {
  const base = (await page.store.list('policy', environment)).get(flag.key)?.value;
  /** @type {Json[]} */
  const rules = base?.rules ?? [];
  const replaced = counterpart(rule, rules.filter(({ id, serve }) => !serve.rollout?.experiment && !isGuard(id)));
  const copy = { id: rule.id ?? replaced?.id, when: rule.when, serve: rule.serve };
  if (rule.serve.rollout || rule.serve.percentages) {
    const { bucket_by, if_missing } = rule.serve.rollout ?? {};
    copy.serve = { percentages: Object.fromEntries(sharesOf(rule.serve)), rollout: { ...replaced?.serve.rollout, bucket_by, if_missing } };
  }
  const value = {
    ...base ?? { enabled: false, default: { variant: flag.value.off_variant } },
    rules: replaced ? rules.with(rules.indexOf(replaced), copy) : [...rules, { ...copy, position: 'auto' }],
  };
  const draft = { object: { kind: 'policy', environment, key: flag.key }, base, value };
  return review(page, `Copy a rule of ${flag.key} to ${environment}?`, { draft }, { label: 'Copy rule' });
}

/** @param {Page} page @param {Item} flag @param {string} off @param {Json} rule @param {() => void} redraw @returns {MenuItem[]} */
export function ruleActions(page, flag, off, rule, redraw) {
  // As a plain split, such a rule would cover subjects outside its experiment.
  if (rule.serve.rollout?.experiment) return [];
  function pause() {
    rule.serve = rule.serve.rollout ? { ...rule.serve, percentages: { [off]: 100 } } : { variant: off };
    redraw();
  }
  async function resume() {
    rule.serve = await earlierServe(page, flag.key, rule, off);
    redraw();
  }
  const targets = orderedEnvironments(page).filter((env) => env !== page.env && mayEdit(env, flag.value.project));
  return [
    isPaused(rule, off) ? { icon: 'play', label: 'Resume rule', run: resume } : { icon: 'pause', label: 'Pause rule', run: pause },
    ...targets.map((env) => ({ icon: 'copy', label: `Copy to ${env}`, run: () => copyRule(page, flag, rule, env) })),
  ];
}
