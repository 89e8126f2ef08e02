// @ts-check
// The policies that change together with a flag's definition.

import { counted } from '../dom.js';
import { parse } from '../json.js';
import { hint } from './layout.js';
/** @import { FlagConfig, TargetingPolicy } from '../openapi.js' */
/** @import { Json, Name, Page } from '../store.js' */

/** Every policy that the user can see. @param {Page} page */
async function allPolicies(page) {
  const lists = await Promise.all(
    [...page.environments.keys()].map(async (environment) =>
      [...(await page.store.list('policy', environment)).values()].map(({ key, value }) => ({
        object: { kind: /** @type {const} */ ('policy'), environment, key },
        base: value,
      })),
    ),
  );
  return lists.flat();
}

/** For the draft of a flag: the name that each variant had when the form first showed it, by its current name. @type {WeakMap<object, Map<string, string>>} */
const firstNames = new WeakMap();

/** @type {(draft: Json, names: [string, string][]) => unknown} */
export const recordRenames = (draft, names) => firstNames.set(draft, new Map(names));

/**
 * New names by old ones. The form records its renames. In JSON, a variant is renamed if its value goes from a name that ends to one that is new.
 * @type {(before: FlagConfig, draft: FlagConfig) => Map<string, string>}
 */
const renamedVariants = ({ variants: before }, draft) => {
  const after = draft.variants ?? {};
  const recorded = [...(firstNames.get(draft) ?? [])].filter(
    ([name, old]) => name !== old && Object.hasOwn(before, old) && Object.hasOwn(after, name),
  );
  const names = new Map(recorded.map(([name, old]) => [old, name]));
  const added = Object.keys(after).filter(
    (name) => !Object.hasOwn(before, name) && ![...names.values()].includes(name),
  );
  for (const old of Object.keys(before).filter(
    (name) => !Object.hasOwn(after, name) && !names.has(name),
  )) {
    const at = added.findIndex(
      (name) => JSON.stringify(after[name]) === JSON.stringify(before[old]),
    );
    if (at >= 0) names.set(old, added.splice(at, 1)[0]);
  }
  return names;
};

/** @typedef {(name: string) => string} Rename */

/** In a draft, a split may be `percentages`, and a rollout may lack weights. @type {(serve: Json, rename: Rename) => void} */
const renameServe = (serve, rename) => {
  for (const one of [serve, ...(serve.rollout?.weights ?? [])]) one.variant &&= rename(one.variant);
  if (serve.rollout?.if_missing) serve.rollout.if_missing = rename(serve.rollout.if_missing);
  serve.percentages &&= Object.fromEntries(
    Object.entries(serve.percentages).map(([name, share]) => [rename(name), share]),
  );
};

/** Renames the variants of `flag` in the policy of `key`. @type {(key: string, policy: TargetingPolicy, flag: string, rename: Rename) => void} */
const renameIn = (key, policy, flag, rename) => {
  for (const needed of policy.prerequisites?.filter((one) => one.flag === flag) ?? [])
    needed.variants = needed.variants.map(rename);
  if (key !== flag) return;
  for (const serve of [
    policy.default,
    ...(policy.rules ?? []).map((rule) => rule.serve),
    ...(policy.targets ?? []),
  ])
    renameServe(serve, rename);
  policy.off_variant &&= rename(policy.off_variant);
};

/**
 * The edits that carry renamed variants into the flag's policies, and into those that have it as a prerequisite.
 * Throws if one of them needs a variant that is removed.
 * @type {(page: Page, key: string, before: FlagConfig, after: FlagConfig) => Promise<import('./draft.js').Followers>}
 */
export const variantRenames = async (page, key, before, after) => {
  const names = renamedVariants(before, after);
  const removed = Object.keys(before.variants).filter(
    (name) => !names.has(name) && !Object.hasOwn(after.variants ?? {}, name),
  );
  if (names.size === 0 && removed.length === 0) return { drafts: [] };
  const needsIt = (/** @type {{flag: string}} */ one) => one.flag === key;
  const users = (await allPolicies(page)).filter(
    ({ object, base }) => object.key === key || base.prerequisites?.some(needsIt),
  );
  const uses = new Map(removed.map((name) => [name, new Set()]));
  const drafts = users.flatMap(({ object, base }) => {
    const rename = (/** @type {string} */ name) => {
      uses.get(name)?.add(`${object.key} in ${object.environment}`);
      return names.get(name) ?? name;
    };
    /** @type {TargetingPolicy} */
    const value = parse(JSON.stringify(base));
    renameIn(object.key, value, key, rename);
    return JSON.stringify(value) === JSON.stringify(base) ? [] : [{ object, base, value }];
  });
  for (const [name, places] of uses) {
    if (places.size > 0)
      throw new Error(
        `The variant ${name} cannot be removed: the targeting of ${[...places].join(', ')} uses it. Change that first.`,
      );
  }
  const pairs = [...names].map((pair) => pair.join(' to ')).join(' and ');
  const revalued = [...names].filter(
    ([old, name]) => JSON.stringify(before.variants[old]) !== JSON.stringify(after.variants[name]),
  );
  const values =
    revalued.length > 0
      ? `The value of ${revalued.map(([, name]) => name).join(' and ')} changes too.`
      : 'Subjects get the same value under the new name, which the effect below counts as another result.';
  const about =
    drafts.length > 0 &&
    hint(
      `This renames ${pairs}, with ${counted(drafts.length, 'policy edit')}. ${values} Code that compares variant names must change.`,
    );
  /** @type {(object: Name, value: any) => unknown} */
  const follow = (object, value) =>
    object.kind === 'policy' && renameIn(object.key, value, key, (name) => names.get(name) ?? name);
  return { drafts, about, follow };
};
