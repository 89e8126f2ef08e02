// @ts-check
// The form for a flag definition.

import { parse } from '../json.js';
import { button, checkbox, field, input, option, select, tagsField } from '../ui/controls.js';
import { editor } from '../ui/draft.js';
import { labelsIn } from '../ui/filters.js';
import { firstNamesOf, variantRenames } from '../ui/followers.js';
import { card, hint, row } from '../ui/layout.js';
import { suggesting } from '../ui/picker.js';
import { firstProject, projectField } from '../ui/rights.js';
import { removeButton } from './rules.js';
/** @import { Item, Json, Page } from '../store.js' */

/** The variants with which each type starts. @type {Record<string, Json>} */
const STARTS = {
  boolean: { on: true, off: false },
  string: { control: 'a', treatment: 'b' },
  number: { control: 0, treatment: 1 },
  object: { control: {}, treatment: {} },
  json: { control: [], treatment: [] },
};

/** @param {string} type */
const start = (type) => ({ type, variants: { ...STARTS[type] }, off_variant: type === 'boolean' ? 'off' : 'control' });

/** @type {Record<string, string>} */
const EXPECTED = { boolean: 'true or false', number: 'a number, such as 2.5', object: 'a JSON object, such as {"seats": 3}' };

/** @param {string} type @param {string} text */
function valueOf(type, text) {
  if (type === 'string') return text;
  const expected = `Enter ${EXPECTED[type] ?? 'valid JSON'}.`;
  let value;
  try {
    value = JSON.parse(text);
  } catch (why) {
    throw new Error(['object', 'json'].includes(type) ? `${expected} ${why.message}` : expected, { cause: why });
  }
  // The node decides where null is allowed.
  if (type !== 'json' && value !== null && (typeof value !== type || Array.isArray(value))) throw new Error(expected);
  return parse(text);
}

/** @param {Json} flag @param {() => void} redraw */
function variantFields(flag, redraw) {
  const entries = Object.entries(flag.variants);
  const firstNames = firstNamesOf(flag);
  const origins = new Map(entries.map((entry) => [entry, firstNames.get(entry[0])]));
  const store = () => {
    flag.variants = Object.fromEntries(entries);
    firstNames.clear();
    for (const entry of entries) {
      const origin = origins.get(entry);
      if (origin !== undefined) firstNames.set(entry[0], origin);
    }
  };
  const restructure = () => {
    store();
    redraw();
  };
  const isTaken = (/** @type {string} */ name) => entries.some(([other]) => other === name);
  return [entries.map((entry, at) => row(
    input('Name', entry[0], (name) => {
      if (name !== entry[0] && isTaken(name)) throw new Error('Another variant has this name');
      if (flag.off_variant === entry[0]) flag.off_variant = name;
      entry[0] = name;
      store();
    }, { required: true }),
    input('Value', flag.type === 'string' ? entry[1] : JSON.stringify(entry[1]), (text) => {
      entry[1] = valueOf(flag.type, text);
      store();
    }, { rows: 1 }),
    checkbox('Serve when off', flag.off_variant === entry[0], () => { [flag.off_variant] = entry; }, { type: 'radio', name: 'off', required: true }),
    removeButton('Remove variant', entries, at, restructure),
  )), button('Add variant', () => {
    let number = entries.length + 1;
    while (isTaken(`variant-${number}`)) number += 1;
    entries.push([`variant-${number}`, Object.values(STARTS[flag.type])[0]]);
    restructure();
  })];
}

/** @type {(flag: Json, flags: Map<string, Item>) => HTMLElement} */
const ownershipFields = (flag, flags) => {
  const owners = () => labelsIn([...flags.values()].map(({ value }) => value), 'owner');
  return row(
    projectField('*', flag, flags),
    suggesting(field('Owner', flag, 'owner', { placeholder: 'A person or team' }), owners),
    field('Remove by', flag, 'remove_by', { type: 'date', max: '9999-12-31' }),
  );
};

/** @type {(page: Page, key: string) => Promise<HTMLElement>} */
export const definition = async (page, key) => {
  const flags = await page.store.list('flag');
  // Of several projects, one that the user can also target here comes first.
  const project = firstProject('*') && (firstProject(page.env) ?? firstProject('*'));
  /** @param {Json} flag @param {() => void} redraw */
  const fields = (flag, redraw) => {
    const details = card(
      'Flag definition', hint('Shared by all environments.'),
      row(field('Description', flag, 'description'), tagsField(flag)),
      ownershipFields(flag, flags),
      row(
        option('Record exposures outside experiments', flag, 'track'),
        option('Server-only: hide from browser tokens', flag, 'server_only'),
      ),
    );
    const variants = card('Variants', key === '+' ? row(select('Type', flag.type, Object.keys(STARTS), (type) => {
      Object.assign(flag, start(type));
      redraw();
    })) : hint('Shared by all environments. If you rename a variant, the policies that use it follow.'), variantFields(flag, redraw));
    return key === '+' ? [details, variants] : [variants, details];
  };
  return editor(page, { kind: 'flag', key }, { ...start('boolean'), project }, fields, { followers: (before, after) => variantRenames(page, key, before, after) });
};
