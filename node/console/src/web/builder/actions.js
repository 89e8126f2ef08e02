// @ts-check
// The menu of a flag's rule: copy it to another environment.

import { isSame } from '../json.js';
import { mayEdit } from '../session.js';
import { orderedEnvironments } from '../ui/columns.js';
import { review } from '../ui/review.js';
/** @import { Item, Json, Page } from '../store.js' */
/** @import { MenuItem } from '../ui/menu.js' */

/** @param {Page} page @param {Item} flag @param {Json} rule @param {Json[]} saved The stored rules. @returns {MenuItem[]} */
export function ruleActions(page, flag, rule, saved) {
  if (rule.serve.rollout?.experiment) return [];
  /** @param {string} environment */
  function copy(environment) {
    const position = saved.findIndex((one) => isSame(one, rule)) + 1;
    if (position === 0)
      throw new Error('This rule has unsaved changes. Save them before you copy it.');
    const edit = {
      environment,
      flag: flag.key,
      edits: [{ op: 'copy_rule', from: page.env, rule: rule.id ?? String(position) }],
    };
    return review(
      page,
      `Copy a rule of ${flag.key} to ${environment}?`,
      { edit },
      { label: 'Copy rule' },
    );
  }
  const targets = orderedEnvironments(page).filter(
    (env) => env !== page.env && mayEdit(env, flag.value.project),
  );
  return targets.map((env) => ({
    icon: 'copy',
    label: `Copy to ${env}`,
    run: async () => copy(env),
  }));
}
