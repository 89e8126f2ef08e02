// @ts-check
// The form for a flag definition.

import { evaluate, requestKey } from '../api.js';
import { problem } from '../change.js';
import { fill, h } from '../dom.js';
import { parse, pretty } from '../json.js';
import {
  button,
  checkbox,
  explained,
  field,
  iconButton,
  input,
  option,
  select,
  setFault,
  tagsField,
} from '../ui/controls.js';
import { editor } from '../ui/draft.js';
import { labelsIn } from '../ui/filters.js';
import { recordRenames, variantRenames } from '../ui/followers.js';
import { card, folded, hint, row, setsAny } from '../ui/layout.js';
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

/** After the last keystroke, until the values are checked against the schema. */
const CHECK_DELAY_MS = 400;

/** @param {string} type */
const isStructured = (type) => ['object', 'json'].includes(type);

/** @param {string} type */
const start = (type) => ({
  type,
  variants: { ...STARTS[type] },
  off_variant: type === 'boolean' ? 'off' : 'control',
});

/** @type {Record<string, string>} */
const EXPECTED = {
  boolean: 'true or false',
  number: 'a number, such as 2.5',
  object: 'a JSON object, such as {"seats": 3}',
};

/** @param {string} type @param {string} text */
function valueOf(type, text) {
  if (type === 'string') return text;
  const expected = `Enter ${EXPECTED[type] ?? 'valid JSON'}.`;
  let value;
  try {
    value = JSON.parse(text);
  } catch (why) {
    throw new Error(isStructured(type) ? `${expected} ${why.message}` : expected, { cause: why });
  }
  // The node decides where null is allowed.
  if (type !== 'json' && value !== null && (typeof value !== type || Array.isArray(value)))
    throw new Error(expected);
  return parse(text);
}

/**
 * @typedef {object} Row A variant in the form. What is typed reaches the draft only when it is valid.
 * @property {string} name
 * @property {string} typedName
 * @property {string} [firstName]
 * @property {unknown} value
 * @property {string} text The value as it is typed.
 * @property {string} fault Why the text is not a value.
 */

/** @type {WeakMap<object, Row[]>} */
const rowsByDraft = new WeakMap();

/** @type {(type: string, name: string, value: unknown) => Row} */
const newRow = (type, name, value) => ({
  name,
  typedName: name,
  value,
  text: type === 'string' ? String(value ?? '') : pretty(value),
  fault: '',
});

/** @param {Json} flag */
function rowsOf(flag) {
  const rows =
    rowsByDraft.get(flag) ??
    Object.entries(flag.variants).map(([name, value]) => ({
      ...newRow(flag.type, name, value),
      firstName: name,
    }));
  rowsByDraft.set(flag, rows);
  return rows;
}

/** @param {Row} one @param {string} type @param {string} text */
function setText(one, type, text) {
  Object.assign(one, { text, fault: '' });
  try {
    one.value = valueOf(type, text);
  } catch (why) {
    one.fault = why.message;
  }
}

/** Writes the rows to the draft. Names change together, once they all differ, so that two can be swapped. @param {Json} flag */
function storeRows(flag) {
  const rows = rowsOf(flag);
  if (new Set(rows.map(({ typedName }) => typedName)).size === rows.length) {
    flag.off_variant =
      rows.find(({ name }) => name === flag.off_variant)?.typedName ?? flag.off_variant;
    for (const one of rows) one.name = one.typedName;
  }
  flag.variants = Object.fromEntries(rows.map(({ name, value }) => [name, value]));
  recordRenames(
    flag,
    rows.flatMap(({ name, firstName }) => (firstName === undefined ? [] : [[name, firstName]])),
  );
}

/** Edited variants stay, and a value that does not fit the type is marked. @param {Json} flag @param {string} type */
function setType(flag, type) {
  const rows = rowsOf(flag);
  const typed = (/** @type {Row[]} */ some) =>
    JSON.stringify(some.map(({ typedName, text }) => [typedName, text]));
  if (typed(rows) === typed(rowsOf(start(flag.type)))) {
    Object.assign(flag, start(type));
    rowsByDraft.delete(flag);
    return;
  }
  flag.type = type;
  for (const one of rows) setText(one, type, one.text);
  storeRows(flag);
}

/** @param {Json} flag @param {() => void} redraw */
function variantFields(flag, redraw) {
  const rows = rowsOf(flag);
  const restructure = () => {
    storeRows(flag);
    redraw();
  };
  /** @param {string} stem @param {number} first */
  const freeName = (stem, first) => {
    const taken = new Set(rows.flatMap(({ name, typedName }) => [name, typedName]));
    let number = first;
    while (taken.has(`${stem}-${number}`)) number += 1;
    return `${stem}-${number}`;
  };
  /** @param {Row} one */
  const copy = (one) => {
    const name = freeName(one.typedName, 2);
    // Without a first name, the copy does not count as a rename of its original.
    rows.push({ ...one, name, typedName: name, firstName: undefined });
    restructure();
  };
  const lines = rows.map((one, at) =>
    row(
      input(
        'Name',
        one.typedName,
        (name) => {
          one.typedName = name;
        },
        { required: true },
      ),
      input('Value', one.text, (text) => setText(one, flag.type, text), {
        rows: 1,
        ...(isStructured(flag.type) && { class: 'json', spellcheck: 'false' }),
      }),
      checkbox(
        'Serve when off',
        flag.off_variant === one.name,
        () => {
          flag.off_variant = one.name;
        },
        { type: 'radio', name: 'off', required: true },
      ),
      iconButton('copy', 'Copy variant', () => copy(one)),
      removeButton('Remove variant', rows, at, restructure),
    ),
  );
  const faults = rows.map(() => h('p', { class: 'no' }));
  const mark = () =>
    rows.forEach((one, at) => {
      const [name, value] = lines[at].querySelectorAll('input, textarea');
      const clashes = rows.some((other) => other !== one && other.typedName === one.typedName);
      setFault(
        /** @type {HTMLInputElement} */ (name),
        clashes ? 'Another variant has this name' : '',
      );
      setFault(/** @type {HTMLInputElement} */ (value), one.fault);
      fill(faults[at], isStructured(flag.type) && one.fault);
    });
  const oninput = () => {
    storeRows(flag);
    mark();
  };
  mark();
  return [
    h(
      'div',
      { oninput },
      lines.map((line, at) => [line, faults[at]]),
    ),
    button('Add variant', () => {
      rows.push(
        newRow(
          flag.type,
          freeName('variant', rows.length + 1),
          Object.values(STARTS[flag.type])[0],
        ),
      );
      restructure();
    }),
  ];
}

/** @type {(flag: Json, flags: Map<string, Item>, redraw: () => void) => HTMLElement} */
const ownershipFields = (flag, flags, redraw) => {
  const isPermanent = flag.remove_by === 'never';
  const owners = () =>
    labelsIn(
      [...flags.values()].map(({ value }) => value),
      'owner',
    );
  return row(
    projectField('*', flag, flags),
    suggesting(field('Owner', flag, 'owner', { placeholder: 'A person or team' }), owners),
    !isPermanent && field('Remove by', flag, 'remove_by', { type: 'date', max: '9999-12-31' }),
    checkbox('Permanent', isPermanent, (on) => {
      flag.remove_by = on ? 'never' : undefined;
      redraw();
    }),
  );
};

/** @param {Json} flag */
const metadataField = (flag) =>
  explained(
    input(
      'Metadata',
      flag.metadata === undefined ? '' : pretty(flag.metadata),
      (text) => {
        flag.metadata = text.trim() ? valueOf('object', text) : undefined;
      },
      {
        rows: 3,
        class: 'json',
        spellcheck: 'false',
        owner: flag,
        placeholder: '{"ticket": "PAY-42"}',
      },
    ),
    'Strings, numbers and booleans that your servers get with an evaluation. Browsers do not.',
  );

/** @param {Json} flag */
const schemaField = (flag) =>
  folded(
    'Schema',
    flag.schema !== undefined,
    row(
      input(
        'JSON Schema',
        flag.schema === undefined ? '' : pretty(flag.schema),
        (text) => {
          flag.schema = text.trim() ? valueOf('object', text) : undefined;
        },
        {
          rows: 6,
          class: 'json',
          spellcheck: 'false',
          owner: flag,
          placeholder: '{"type": "integer", "minimum": 1}',
        },
      ),
    ),
    hint('A value that violates it cannot be saved.'),
  );

/** Has the node check the values of a draft against its schema while they are typed. @param {Json} flag @param {unknown} variants */
function withSchema(flag, variants) {
  const result = h('div', { class: 'schema-errors' });
  let timer = 0;
  const check = async () => {
    const mine = timer;
    const { type, variants, off_variant: off, schema, project } = flag;
    // As a new flag, so that nothing but its values is judged.
    const draft = {
      object: { kind: /** @type {const} */ ('flag'), key: requestKey() },
      value: { type, variants, off_variant: off, schema, project },
    };
    const why =
      schema &&
      (await evaluate('v1/changes:preview', { draft }).then(
        () => undefined,
        (error) => error,
      ));
    // The review reports any other failure.
    if (mine === timer) fill(result, why?.fields?.faults && problem(why));
  };
  const oninput = () => {
    clearTimeout(timer);
    timer = setTimeout(check, CHECK_DELAY_MS);
  };
  return h('div', { oninput }, variants, result, schemaField(flag));
}

/** @type {(page: Page, key: string) => Promise<HTMLElement>} */
export const definition = async (page, key) => {
  const flags = await page.store.list('flag');
  // Of several projects, one that the user can also target here comes first.
  const project = firstProject('*') && (firstProject(page.env) ?? firstProject('*'));
  /** @param {Json} flag @param {() => void} redraw */
  const fields = (flag, redraw) => {
    const details = card(
      'Flag definition',
      hint('Shared by all environments.'),
      row(field('Description', flag, 'description'), tagsField(flag)),
      ownershipFields(flag, flags, redraw),
      explained(
        checkbox('Show to browsers', flag.server_only !== true, (on) => {
          flag.server_only = !on;
        }),
        'Web pages can read the flag, so every visitor can see its key and value.',
      ),
      folded(
        'More options',
        setsAny(flag, ['track', 'metadata']),
        explained(
          option('Record exposures outside experiments', flag, 'track'),
          'An exposure records which subject got which variant.',
        ),
        row(metadataField(flag)),
      ),
    );
    const variants = card(
      'Variants',
      key === '+'
        ? row(
            select('Type', flag.type, Object.keys(STARTS), (type) => {
              setType(flag, type);
              redraw();
            }),
          )
        : hint(
            'Shared by all environments. If you rename a variant, the policies that use it follow.',
          ),
      withSchema(flag, variantFields(flag, redraw)),
    );
    return key === '+' ? [details, variants] : [variants, details];
  };
  return editor(
    page,
    { kind: 'flag', key },
    { ...start('boolean'), project, server_only: true },
    fields,
    {
      followers: (before, after) => variantRenames(page, key, before, after),
    },
  );
};
