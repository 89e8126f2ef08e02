// Subject keys and attributes. test_node.py starts a node, sets the flags and names the file of vectors.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { after, test } from 'node:test';
import { runInNewContext } from 'node:vm';
import { Decimal128, Long, ObjectId, UUID } from 'bson';
import dayjs from 'dayjs';
import Decimal from 'decimal.js';
import id128 from 'id128';
import { Client } from 'pennon';
import { TestClient } from 'pennon/testing';

class Organization {
  #fields;
  constructor(fields) {
    this.#fields = fields;
  }
  get plan() {
    return this.#fields.plan;
  }
  get seats() {
    return this.#fields.seats;
  }
}

const TAGS = {
  $int: BigInt,
  $float: Number,
  $decimal: (text) => new Decimal(text),
  $bytes: (hex) => Buffer.from(hex, 'hex'),
  $time: (text) => new Date(text),
  $uuid: (text) => new UUID(text),
  $enum: String,
  $text: (text) =>
    new (class {
      toString() {
        return text;
      }
    })(),
  $json: (json) =>
    new (class {
      toJSON() {
        return json;
      }
    })(),
  $record: (fields) => new Organization(fields),
  $map: (entries) => new Map(entries),
  $set: (items) => new Set(items),
  $opaque: () => new (class {})(),
};

function revive(_, value) {
  const [tag] = Object.keys(value ?? {});
  return tag?.startsWith('$') ? TAGS[tag](value[tag]) : value;
}

const text = readFileSync(process.env.HOST_VALUES, 'utf8');
const vectors = JSON.parse(text.replace(/: (-?\d{17,})(?=[,}])/g, ': {"$$int": "$1"}'), revive);

function watched() {
  const warnings = [];
  const flags = new TestClient({}, { logger: { warn: (message) => warnings.push(message) } }).set(
    'f',
    true,
    { track: true },
  );
  return { flags, warnings };
}

const real = await Client.fromEnv({ logger: { warn() {} } });
after(() => real.close());

test('the vectors for keys', () => {
  assert.ok(vectors.keys.length > 0);
  for (const { why, value, key, usable } of vectors.keys) {
    const { flags, warnings } = watched();
    flags.isEnabled('f', value);
    flags.track('m', value);
    const sent = [...flags.exposures, ...flags.outcomes].map((event) => event.subjectKey);
    assert.deepEqual(sent, key ? [key, key] : [], why);
    assert.equal(
      warnings.filter((message) => message.includes('the empty key')).length,
      usable ? 0 : 1,
      why,
    );
  }
});

test('the vectors for attributes', async () => {
  // No public method shows the converted attributes.
  const { flatten } = await import(new URL('values.js', import.meta.resolve('pennon')));
  assert.ok(vectors.attributes.length > 0);
  for (const { why, value, attributes, ignored } of vectors.attributes) {
    assert.deepEqual(Object.fromEntries(flatten(value, () => {})), attributes, why);
    const { flags, warnings } = watched();
    flags.isEnabled('f', 'u', value);
    flags.details('f', 'u', value);
    assert.deepEqual(
      warnings.map((message) => /attribute "(.*?)"/.exec(message)[1]).sort(),
      ignored,
      why,
    );
  }
});

test('ids of real libraries are bucketed as their text', () => {
  for (let n = 0; n < 100; n++) {
    const long = Long.fromBigInt(2n ** 62n + BigInt(n));
    for (const id of [
      new ObjectId(),
      new UUID(),
      id128.Ulid.generate(),
      long,
      new Decimal(`1e${n}`),
      Buffer.from(`user-${n}`),
    ]) {
      const expected = real.details(
        'half',
        id instanceof Decimal ? id.toFixed() : (id.toCanonical?.() ?? id.toString()),
      ).bucket;
      assert.equal(typeof expected, 'number');
      assert.equal(real.details('half', id).bucket, expected, id.constructor.name);
    }
  }
});

test('attributes of real libraries match rules', () => {
  const matching = [
    new ObjectId('507f1f77bcf86cd799439011'),
    [new ObjectId('507f1f77bcf86cd799439011')],
    Buffer.from('507f1f77bcf86cd799439011'),
    new Decimal('19.99'),
    Decimal128.fromString('19.99'),
    new Float64Array([1, 19.99]),
    Object(19.99),
    dayjs('2030-01-01T00:00:00Z'),
    runInNewContext('new Date("2030-01-01T00:00:00Z")'),
    runInNewContext('new Set([19.99])'),
  ];
  for (const [n, x] of matching.entries()) assert.ok(real.isEnabled('library', 'u', { x }), `${n}`);
  assert.ok(real.isEnabled('nested', 'u', { org: new Organization({ plan: 'pro' }) }));
  assert.ok(
    real.isEnabled(
      'nested',
      'u',
      new (class {
        get org() {
          return { plan: 'pro' };
        }
      })(),
    ),
  );
});

test('rules on the properties of an object with its own form match', () => {
  assert.ok(
    real.isEnabled('nested', 'u', {
      org: new (class {
        plan = 'pro';
        toString() {
          return 'Acme';
        }
      })(),
    }),
  );
  assert.ok(
    real.isEnabled('nested', 'u', { org: { plan: 'pro', toJSON: () => ({ name: 'Acme' }) } }),
  );
});

test('usable values and an omitted key cause no warning', () => {
  const { flags, warnings } = watched();
  flags.isEnabled('f');
  flags.details('f');
  flags.isEnabled('f', new ObjectId(), {
    id: new ObjectId(),
    ulid: id128.Ulid.generate(),
    at: dayjs(),
    price: new Decimal(1),
    none: undefined,
  });
  assert.deepEqual(warnings, []);
});

test('an undefined key, attributes that are not an object, and an iterator are reported', () => {
  const { flags, warnings } = watched();
  const iterator = new Set(['a']).keys();
  flags.isEnabled('f', undefined, 'DE');
  flags.isEnabled('f', 'u', { iterator });
  assert.match(
    warnings.join('\n'),
    /the empty key.*\n.*attributes are not an object.*\n.*attribute "iterator"/,
  );
  assert.deepEqual([...iterator], ['a']);
});

test('warnings are bounded and have no control characters', () => {
  const { flags, warnings } = watched();
  for (let n = 0; n < 1000; n++)
    flags.isEnabled('f', 'u', { [`\n\x1b\x9b${n}`.padEnd(5000)]: NaN });
  assert.equal(warnings.length, 257);
  assert.ok(warnings.every((message) => /^[ -~]{1,400}$/.test(message)));
});

test('a logger that throws or evaluates does not change the result', (t) => {
  const fallback = t.mock.method(console, 'warn', () => {});
  const logger = { warn: () => assert.fail(flags.getString('other', 'someone-else', {}, '')) };
  const flags = new TestClient({ other: 'x' }, { logger }).set('f', false, {
    subjects: { ada: true },
  });
  assert.ok(flags.isEnabled('f', 'ada', { x: NaN }));
  assert.equal(fallback.mock.callCount(), 1);
});
