// The decoder of token and CA files. test_node.py names the file of cases.

import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { test } from 'node:test';

// The package does not export this module.
const { readText } = await import(new URL('token.js', import.meta.resolve('pennon')).href);

/** @type {{ cases: { why: string, hex: string, text: string | null }[] }} */
const { cases } = JSON.parse(readFileSync(process.env.TEXT_FILES, 'utf8'));

for (const { why, hex, text } of cases) {
  test(why, () => {
    writeFileSync('token', Buffer.from(hex, 'hex'));
    if (text === null) assert.throws(() => readText('token'), /save it as UTF-8/);
    else assert.equal(readText('token'), text);
  });
}
