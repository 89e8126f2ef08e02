// @ts-check
// The parts of a policy that a rollout or an experiment manages. A draft may be older than their description; the node
// merges it when it is saved.

import { h } from '../dom.js';
import { isSame } from '../json.js';
import { addressOf } from '../ui/description.js';
import { hint, notice } from '../ui/layout.js';
import { ruleSentence } from '../ui/sentences.js';
/** @import { Json } from '../store.js' */

/** The last description of each experiment's rule in a draft, which may outlive its experiment. @type {WeakMap<Json, Json>} */
const lastOwners = new WeakMap();

/** @type {(owner: Json, rule: Json) => boolean} */
const owns = (owner, rule) => rule.serve?.rollout?.experiment?.key === owner.experiment;

/** @type {(policy?: Json) => Json[]} */
const rulesOf = (policy) => policy?.rules ?? [];

/** The descriptions of the managed rules. @param {Json} [description] */
export const ownersIn = (description) =>
  rulesOf(description).filter((rule) => rule.rollout || rule.experiment);

/** @type {(env: string, owner: Json) => HTMLElement} */
const link = (env, owner) =>
  h(
    'a',
    { href: addressOf(env, owner) },
    owner.rollout ? `rollout ${owner.rollout}` : `experiment ${owner.experiment}`,
  );

/** @type {(env: string, owner: Json, rule: Json) => unknown} */
const view = (env, owner, rule) => [
  h('p', null, ruleSentence({ ...rule, serve: { variant: owner.serves } }, { env })),
  hint('Managed by ', link(env, owner), '.'),
];

/** The rules of experiments. @param {string} env @param {Json} [description] @param {Json} [saved] The policy. */
export function experimentParts(env, description, saved) {
  const owners = rulesOf(description).filter((rule) => rule.experiment);
  const savedRules = (/** @type {Json} */ owner) =>
    rulesOf(saved).filter((rule) => owns(owner, rule));
  const ownerOf = (/** @type {Json} */ rule) => {
    const running = owners.find((owner) => owns(owner, rule));
    if (running) lastOwners.set(rule, running);
    const last = lastOwners.get(rule);
    // A rule that its owner left behind is an ordinary one.
    return running ?? (last && savedRules(last).length === 0 ? last : undefined);
  };
  const missingFrom = (/** @type {Json} */ policy) =>
    owners.filter((owner) => !rulesOf(policy).some((rule) => owns(owner, rule)));
  return {
    /** What stands in for the fields of a managed rule. @type {(rule: Json, base: Json) => unknown} */
    rule(rule, base) {
      const owner = ownerOf(rule);
      if (!owner) return undefined;
      if (!owners.includes(owner))
        return hint('The ', link(env, owner), ' has ended. Saving does not restore its rule.');
      return [
        view(env, owner, rule),
        !rulesOf(base).some((old) => isSame(old, rule)) &&
          notice('The JSON of your draft changes this rule.'),
      ];
    },
    /** The managed rules that are newer than the draft. @type {(policy: Json, base: Json) => unknown[]} */
    added: (policy, base) =>
      missingFrom(policy)
        .filter((owner) => missingFrom(base).includes(owner))
        .map((owner) => view(env, owner, savedRules(owner)[0])),
  };
}

/** The rules in drafts that a rollout follows. They stay so while their conditions are edited. @type {WeakMap<Json, string>} */
const followedBy = new WeakMap();

/** What a running rollout lays over the policy. @param {string} env @param {Json} [description] @param {Json} [saved] The policy. */
export function rolloutParts(env, description, saved) {
  const index = rulesOf(description).findIndex((rule) => rule.rollout);
  const step = rulesOf(description)[index];
  /** @type {Json | undefined} */
  const followed = rulesOf(saved)[index];
  return {
    /** The rule that it adds after those of the policy. */
    added: step && !followed ? [view(env, step, rulesOf(description?.served_policy)[index])] : [],
    /** Says what the rule that it follows serves meanwhile. @param {Json} rule */
    remark(rule) {
      if (!followed) return undefined;
      if (isSame(rule, followed)) followedBy.set(rule, step.rollout);
      if (followedBy.get(rule) !== step.rollout) return undefined;
      return hint(
        'While ',
        link(env, step),
        ' runs, this rule serves ',
        h('b', null, step.serves),
        '.',
      );
    },
    /** A default that the draft has changed keeps its fields. @type {(policy: Json, base: Json, fields: unknown) => unknown} */
    default(policy, base, fields) {
      const owner = { rollout: description?.default_rollout, serves: description?.default };
      if (!owner.rollout) return fields;
      if (isSame(policy.default, base.default)) return view(env, owner, {});
      return [
        notice('Your draft changes the default, which ', link(env, owner), ' manages.'),
        fields,
      ];
    },
  };
}
