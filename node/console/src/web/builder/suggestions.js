// @ts-check
// The attributes and values that the saved rules of an environment use, most frequent first.

import { valueWords } from './rules.js';
/** @import { Json, Page } from '../store.js' */

/** A longer list holds identifiers, which another rule is unlikely to need. */
const CLAUSE_VALUES_MAX = 100;

/**
 * @typedef {object} Suggestions
 * @property {() => string[]} attributes
 * @property {(clause: Json) => string[]} values As they are typed into the clause.
 */

/** Operators of one family take the same kind of value. @param {string} op */
const familyOf = (op) =>
  op
    .replace(/^semver_.*/, 'version')
    .replace(/^[lg]te?$/, 'number')
    .replace('after', 'before');

/** @param {string[]} words */
const byFrequency = (words) =>
  [...Map.groupBy(words, String)]
    .sort(([a, ofA], [b, ofB]) => ofB.length - ofA.length || (a < b ? -1 : 1))
    .map(([word]) => word);

/** @type {(page: Page) => Promise<Suggestions>} */
export const ruleSuggestions = async (page) => {
  const lists = await Promise.all(
    ['policy', 'segment'].map((kind) => page.store.list(kind, page.env)),
  );
  /** @type {Json[]} */
  const clauses = lists
    .flatMap((list) => [...list.values()])
    .flatMap(({ value }) => value.rules ?? [])
    .flatMap((rule) => rule.when ?? []);
  const attributes = byFrequency(clauses.flatMap((clause) => clause.attribute ?? []));
  const byAttribute = Map.groupBy(clauses, (clause) => clause.attribute);
  return {
    attributes: () => [...new Set([...attributes, 'subject_key', '$now'])],
    values: ({ attribute, op }) =>
      byFrequency(
        (byAttribute.get(attribute) ?? [])
          .filter(
            (other) =>
              familyOf(other.op) === familyOf(op) && other.values?.length <= CLAUSE_VALUES_MAX,
          )
          .flatMap(valueWords),
      ),
  };
};
