// @ts-check
// The parts of a policy that a rollout or an experiment manages. A draft may be older than their description; the node
// merges it when it is saved.

import { h } from '../dom.js';
import { isSame } from '../json.js';
import { addressOf } from '../ui/description.js';
import { hint, notice } from '../ui/layout.js';
import { ruleSentence } from '../ui/sentences.js';
/** @import { Json } from '../store.js' */

/** The last description of each managed rule in a draft, which may outlive its owner. @type {WeakMap<Json, Json>} */
const lastOwners = new WeakMap();

/** @type {(owner: Json, rule: Json) => boolean} */
const owns = (owner, rule) =>
  owner.rollout ? rule.id === owner.id : rule.serve?.rollout?.experiment?.key === owner.experiment;

/** @type {(policy?: Json) => Json[]} */
const rulesOf = (policy) => policy?.rules ?? [];

/** The descriptions of the managed rules. @param {Json} [description] */
export const ownersIn = (description) =>
  rulesOf(description).filter((rule) => rule.rollout || rule.experiment);

/** @param {string} env @param {Json} [description] @param {Json} [saved] The policy. */
export function managedParts(env, description, saved) {
  const owners = ownersIn(description);
  const rollout = owners.find((owner) => owner.rollout);
  const link = (/** @type {Json} */ owner) =>
    h(
      'a',
      { href: addressOf(env, owner) },
      owner.rollout ? `rollout ${owner.rollout}` : `experiment ${owner.experiment}`,
    );
  const savedRules = (/** @type {Json} */ owner) =>
    rulesOf(saved).filter((rule) => owns(owner, rule));
  /** @type {(owner: Json, rule?: Json) => unknown} */
  const view = (owner, rule = savedRules(owner)[0]) => [
    h('p', null, ruleSentence({ ...rule, serve: { variant: owner.serves } }, { env })),
    hint('Managed by ', link(owner), '.'),
  ];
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
        return hint('The ', link(owner), ' has ended. Saving does not restore its rule.');
      return [
        view(owner, rule),
        !rulesOf(base).some((old) => isSame(old, rule)) &&
          notice('The JSON of your draft changes this rule.'),
      ];
    },
    /** The managed rules that are newer than the draft. @type {(policy: Json, base: Json) => unknown[]} */
    added: (policy, base) =>
      missingFrom(policy)
        .filter((owner) => missingFrom(base).includes(owner))
        .map((owner) => view(owner)),
    /** A default that the draft has changed keeps its fields. @type {(policy: Json, base: Json, fields: unknown) => unknown} */
    default(policy, base, fields) {
      if (!rollout) return fields;
      if (!isSame(policy.default, base.default))
        return [
          notice('Your draft changes the default, which ', link(rollout), ' manages.'),
          fields,
        ];
      return view({ ...rollout, serves: description?.default }, {});
    },
  };
}
