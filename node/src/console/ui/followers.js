// @ts-check
// The policies that change together with a flag's definition.

import { counted } from '../dom.js';
import { parse } from '../json.js';
import { hint } from './layout.js';
/** @import { DraftEdit, FlagConfig, TargetingPolicy } from '../openapi.js' */
/** @import { Json, Page } from '../store.js' */

/** Every policy that the user can see. @param {Page} page */
async function allPolicies(page) {
  const lists = await Promise.all([...page.environments.keys()].map(async (environment) => (
    [...(await page.store.list('policy', environment)).values()].map(({ key, value }) => (
      { object: { kind: /** @type {const} */ ('policy'), environment, key }, base: value }
    ))
  )));
  return lists.flat();
}

/** The edits that delete a flag's policies. @type {(page: Page, key: string) => Promise<DraftEdit[]>} */
export const policyDeletions = async (page, key) => (await allPolicies(page)).filter(({ object }) => object.key === key);

/** For the draft of a flag: the name that each variant had when the form first showed it, by its current name. @type {WeakMap<object, Map<string, string>>} */
const firstNames = new WeakMap();

/** The form updates this map as variants are renamed and removed. @param {Json} draft */
export function firstNamesOf(draft) {
  const names = firstNames.get(draft) ?? new Map(Object.keys(draft.variants).map((name) => [name, name]));
  firstNames.set(draft, names);
  return names;
}

/**
 * New names by old ones. The form records its renames. In JSON, a variant is renamed if its value goes from a name that ends to one that is new.
 * @type {(before: FlagConfig, draft: FlagConfig) => Map<string, string>}
 */
const renamedVariants = ({ variants: before }, draft) => {
  const after = draft.variants ?? {};
  const recorded = [...firstNames.get(draft) ?? []].filter(([name, old]) => name !== old && Object.hasOwn(before, old) && Object.hasOwn(after, name));
  const names = new Map(recorded.map(([name, old]) => [old, name]));
  const added = Object.keys(after).filter((name) => !Object.hasOwn(before, name) && ![...names.values()].includes(name));
  for (const old of Object.keys(before).filter((name) => !Object.hasOwn(after, name) && !names.has(name))) {
    const at = added.findIndex((name) => JSON.stringify(after[name]) === JSON.stringify(before[old]));
    if (at >= 0) names.set(old, added.splice(at, 1)[0]);
  }
  return names;
};

/** @type {(policy: TargetingPolicy, rename: (name: string) => string) => void} */
const renameServed = (policy, rename) => {
  const serves = [policy.default, ...(policy.rules ?? []).map((rule) => rule.serve)];
  /** @type {{variant: string}[]} */
  const named = serves.flatMap((serve) => ('rollout' in serve ? serve.rollout.weights : [serve]));
  for (const one of [...named, ...policy.targets ?? []]) one.variant = rename(one.variant);
  for (const serve of serves) {
    if ('rollout' in serve && serve.rollout.if_missing) serve.rollout.if_missing = rename(serve.rollout.if_missing);
  }
  if (policy.off_variant) policy.off_variant = rename(policy.off_variant);
};

/**
 * The edits that carry renamed variants into the flag's policies, and into those that have it as a prerequisite.
 * Throws if one of them needs a variant that is removed.
 * @type {(page: Page, key: string, before: FlagConfig, after: FlagConfig) => Promise<{drafts: DraftEdit[], about?: unknown}>}
 */
export const variantRenames = async (page, key, before, after) => {
  const names = renamedVariants(before, after);
  const removed = Object.keys(before.variants).filter((name) => !names.has(name) && !Object.hasOwn(after.variants ?? {}, name));
  if (names.size === 0 && removed.length === 0) return { drafts: [] };
  const needsIt = (/** @type {{flag: string}} */ one) => one.flag === key;
  const users = (await allPolicies(page)).filter(({ object, base }) => object.key === key || base.prerequisites?.some(needsIt));
  const drafts = users.flatMap(({ object, base }) => {
    const rename = (/** @type {string} */ name) => {
      if (!removed.includes(name)) return names.get(name) ?? name;
      throw new Error(`The variant ${name} cannot be removed: the targeting of ${object.key} in ${object.environment} uses it. Change that first.`);
    };
    /** @type {TargetingPolicy} */
    const value = parse(JSON.stringify(base));
    if (object.key === key) renameServed(value, rename);
    for (const needed of value.prerequisites?.filter(needsIt) ?? []) needed.variants = needed.variants.map(rename);
    return JSON.stringify(value) === JSON.stringify(base) ? [] : [{ object, base, value }];
  });
  const pairs = [...names].map((pair) => pair.join(' to ')).join(' and ');
  const revalued = [...names].filter(([old, name]) => JSON.stringify(before.variants[old]) !== JSON.stringify(after.variants[name]));
  const values = revalued.length > 0
    ? `The value of ${revalued.map(([, name]) => name).join(' and ')} changes too.`
    : 'Subjects get the same value under the new name, which the effect below counts as another result.';
  const about = drafts.length > 0 && hint(
    `This renames ${pairs}, with ${counted(drafts.length, 'policy edit')}. ${values} Code that compares variant names must change.`,
  );
  return { drafts, about };
};
