// @ts-check
// How to evaluate a flag from code, in each language that has a client.

import { path } from '../api.js';
import { h } from '../dom.js';
import { select } from './controls.js';
import { card, hint, refill, row } from './layout.js';
/** @import { Json, Page } from '../store.js' */

/**
 * @typedef {'boolean' | 'integer' | 'number' | 'string' | 'json'} Getter
 * @typedef {{key: string, getter: Getter, fallback: unknown, attributes: Map<string, unknown>}} Usage
 * @typedef {{url: string, env: string, flag: string, getter: Getter, fallback: string, attributes: string[][]}} Literals
 */

/** @type {(attributes: string[][], between: string) => string} */
const pairs = (attributes, between) => attributes.map((pair) => pair.join(between)).join(', ');

/** @type {Record<string, (literals: Literals) => string>} */
const CLIENTS = {
  Go({ url, env, flag, getter, fallback, attributes }) {
    const read = { boolean: 'Bool', integer: 'Int', number: 'Float', string: 'String', json: '' }[
      getter
    ];
    return `flags, err := pennon.Connect(ctx, pennon.Config{URLs: []string{${url}}, Environment: ${env}})
if err != nil {
\tlog.Fatal(err)
}
user := pennon.Subject{Key: "user-42"${attributes.length > 0 ? `, Attributes: map[string]any{${pairs(attributes, ': ')}}` : ''}}
${read ? `value := flags.${read}(${flag}, user, ${fallback})` : `var value any\nflags.JSON(${flag}, user, &value)`}`;
  },
  Java({ url, env, flag, getter, fallback, attributes }) {
    const [type, read] = {
      boolean: ['boolean', 'Boolean'],
      integer: ['long', 'Long'],
      number: ['double', 'Double'],
      string: ['String', 'String'],
      json: ['Object', 'Json'],
    }[getter];
    return `Client flags = Client.builder(${url}).environment(${env}).connect();
Subject user = Subject.builder("user-42")${attributes.map((pair) => `.set(${pair.join(', ')})`).join('')}.build();
${type} value = flags.get${read}(${flag}, user, ${fallback}${getter === 'integer' ? 'L' : ''});`;
  },
  'Node.js'({ url, env, flag, getter, fallback, attributes }) {
    const read = {
      boolean: 'Boolean',
      integer: 'Number',
      number: 'Number',
      string: 'String',
      json: 'Json',
    }[getter];
    return `const flags = await Client.connect([${url}], { environment: ${env} });
const value = flags.get${read}(${flag}, "user-42", {${pairs(attributes, ': ')}}, ${fallback});`;
  },
  Python({ url, env, flag, getter, fallback, attributes }) {
    const read = { boolean: 'bool', integer: 'int', number: 'float', string: 'str', json: 'json' }[
      getter
    ];
    const literal = (/** @type {string} */ text) =>
      ({ true: 'True', false: 'False', null: 'None' })[text] ?? text;
    return `flags = pennon.Client([${url}], environment=${env})
value = flags.get_${read}(${flag}, "user-42", {${pairs(
      attributes.map((pair) => pair.map(literal)),
      ': ',
    )}}, default=${literal(fallback)})`;
  },
  Rust({ url, env, flag, getter, fallback, attributes }) {
    const last =
      {
        number: /[.e]/i.test(fallback) ? fallback : `${fallback}.0`,
        json: 'serde_json::Value::Null',
      }[String(getter)] ?? fallback;
    return `let flags = Client::builder([${url}]).environment(${env}).connect().await?;
let user = Subject::new("user-42")${attributes.map((pair) => `.with(${pair.join(', ')})`).join('')};
let value = flags.${getter === 'boolean' ? 'bool' : getter}(${flag}, &user, ${last});`;
  },
};

/** @type {Usage} */
const EXAMPLE = { key: 'my-flag', getter: 'boolean', fallback: false, attributes: new Map() };

// The choice lasts across pages.
let language = 'Go';

/** @type {(page: Page, usage?: Usage) => HTMLElement} */
export const snippet = (page, { key, getter, fallback, attributes } = EXAMPLE) => {
  const base = new URL('..', document.baseURI).href;
  const literal = (/** @type {unknown} */ value) => JSON.stringify(value);
  const literals = {
    url: literal(base.slice(0, -1)),
    env: literal(page.env),
    flag: literal(key),
    getter,
    fallback: literal(fallback),
    attributes: [...attributes].map((pair) => pair.map(literal)),
  };
  const code = h('pre', { tabindex: 0 }, CLIENTS[language](literals));
  const choice = select('Language', language, Object.keys(CLIENTS), (chosen) => {
    language = chosen;
    refill(code, CLIENTS[language](literals));
  });
  return card(
    'Connect a client',
    row(choice),
    code,
    hint(
      attributes.size > 0 && 'The targeting needs these attributes; their values are examples. ',
      'A cluster with tokens needs a server token.',
    ),
    hint('Other languages: give an OpenFeature OFREP provider this base URL.'),
    h('pre', null, `${base}${path('environments', page.env)}/`),
  );
};

/** A value that a clause can read. @param {Json} clause */
function exampleFor({ op, values = [] }) {
  const [first = 'example'] = values;
  return (
    { ends_with: `user${first}`, matches: 'example', in_cidr: String(first).split('/')[0] }[
      String(op)
    ] ?? first
  );
}

/** The attributes that a flag's rules, segments and prerequisites read, with examples. @param {Page} page @param {string} key */
async function attributesOf(page, key) {
  const [policies, segments] = await Promise.all([
    page.store.list('policy', page.env),
    page.store.list('segment', page.env),
  ]);
  const attributes = new Map();
  /** A set also visits what is added meanwhile. @type {Set<Json | undefined>} */
  const objects = new Set([policies.get(key)?.value]);
  for (const { rules = [], prerequisites = [], default: last } of objects
    .values()
    .map((one) => one ?? {})) {
    for (const { flag } of prerequisites) objects.add(policies.get(flag)?.value);
    for (const clause of rules.flatMap((/** @type {Json} */ { when = [] }) => when)) {
      if (clause.op === 'in_segment')
        for (const name of clause.values) objects.add(segments.get(name)?.value);
      else if (!attributes.has(clause.attribute))
        attributes.set(clause.attribute, exampleFor(clause));
    }
    const splits = [last, ...rules.map((/** @type {Json} */ rule) => rule.serve ?? rule)].map(
      (one) => one?.rollout?.bucket_by ?? [],
    );
    for (const name of splits.flat()) if (!attributes.has(name)) attributes.set(name, 'example');
  }
  // The client supplies the key, the time and the host.
  return new Map(
    [...attributes].filter(([name]) => name !== 'subject_key' && !name.startsWith('$')),
  );
}

/** @param {Page} page @param {string} key */
export async function flagSnippet(page, key) {
  const flag = (await page.store.list('flag')).get(key)?.value;
  if (!flag) return snippet(page);
  const isWhole = Object.values(flag.variants).every((value) =>
    /^(-?\d+|null)$/.test(JSON.stringify(value)),
  );
  const getter = /** @type {Getter} */ (
    { object: 'json', number: isWhole ? 'integer' : 'number' }[String(flag.type)] ?? flag.type
  );
  const off = getter === 'json' ? null : flag.variants[flag.off_variant];
  const fallback = off ?? { boolean: false, integer: 0, number: 0, string: '', json: null }[getter];
  return snippet(page, { key, getter, fallback, attributes: await attributesOf(page, key) });
}
