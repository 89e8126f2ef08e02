// @ts-check
// The form for a flag definition.

import { parse } from '../json.js';
import { button, checkbox, field, input, option, select, tagsField } from '../ui/controls.js';
import { editor } from '../ui/draft.js';
import { labelsIn } from '../ui/filters.js';
import { variantRenames } from '../ui/followers.js';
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

/** @param {Json} flag @param {() => void} redraw */
function variantFields(flag, redraw) {
  const entries = Object.entries(flag.variants);
  const store = () => { flag.variants = Object.fromEntries(entries); };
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
      entry[1] = flag.type === 'string' ? text : parse(text);
      store();
    }, { rows: 1 }),
    checkbox('Serve when off', flag.off_variant === entry[0], () => { [flag.off_variant] = entry; }, { type: 'radio', name: 'off' }),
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
  return editor(page, { kind: 'flag', key }, { ...start('boolean'), project }, (flag, redraw) => [
    card(
      'Flag definition', hint('Shared by all environments.'),
      row(field('Description', flag, 'description'), tagsField(flag)),
      ownershipFields(flag, flags),
      row(
        option('Record exposures outside experiments', flag, 'track'),
        option('Server-only: hide from browser tokens', flag, 'server_only'),
      ),
    ),
    card('Variants', key === '+' ? row(select('Type', flag.type, Object.keys(STARTS), (type) => {
      Object.assign(flag, start(type));
      redraw();
    })) : hint('Policies follow a renamed variant. Change its value in a separate save.'), variantFields(flag, redraw)),
  ], { followers: (before, after) => variantRenames(page, key, before, after) });
};
