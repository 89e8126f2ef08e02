// @ts-check
// A policy as one line per step.

import { counted } from '../dom.js';
import { short } from '../json.js';
import { condition, served } from '../words.js';
/** @import { Json } from '../store.js' */

/** A policy in evaluation order. @param {Json} [policy] @returns {string[]} */
export const steps = (policy) => (!policy ? ['No targeting'] : [
  policy.enabled ? 'On' : 'Off',
  ...[...policy.prerequisites ?? []].map(({ flag, negate, variants }) => `Requires that ${flag} is ${negate ? 'not ' : ''}${variants.join(' or ')}`),
  ...[...policy.targets ?? []].map(({ subjects, variant }) => `${counted(subjects.length, 'subject')} ${short(subjects)} → ${variant}`),
  ...[...policy.rules ?? []].map(({ when, serve }) => `${when?.length ? condition(when) : 'No conditions'} → ${served(serve)}`),
  `Default → ${served(policy.default)}`,
]);
