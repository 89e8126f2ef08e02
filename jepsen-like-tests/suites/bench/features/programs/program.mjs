// @ts-check
// The Node.js program of `scripts/bench clients`.

import assert from 'node:assert/strict';
import { Client } from 'pennon';
import { TestClient } from 'pennon/testing';

const FLAGS = Array.from({ length: 10 }, (_, n) => `flag-${n}`);
const USERS = Array.from({ length: 200 }, (_, n) => `user-1-${n}`);
const ATTRIBUTES = { country: 'DE', email: 'ada@customer-7.example' };

const { PENNON_URL: url = '', PENNON_ENV: environment = '' } = process.env;
const began = performance.now();
const flags = await Client.connect([url], { environment });
const connectMs = performance.now() - began;
let orders = 0;

/** @param {string} user */
function plainReads(user) {
  return FLAGS.filter((flag) => flags.isEnabled(flag, user, ATTRIBUTES)).length;
}

/** @param {string} user */
function subjectReads(user) {
  const request = flags.for(user, ATTRIBUTES);
  return FLAGS.filter((flag) => request.isEnabled(flag)).length;
}

/** @param {string} user */
function track(user) {
  flags.for(user).track('buy', 1, {}, `order-${user}-${orders++}`);
}

/** @param {string} user */
function useTestClient(user) {
  const test = new TestClient({ edited: true }, { snapshotFile: process.argv[2] });
  assert.ok(test.isEnabled('edited', user));
}

/**
 * @param {number} rounds
 * @param {string[]} users
 * @param {(user: string) => unknown} work
 */
function bestMicros(rounds, users, work) {
  let best = Infinity;
  for (let round = 0; round < rounds; round++) {
    const began = performance.now();
    for (const user of users) work(user);
    best = Math.min(best, performance.now() - began);
  }
  return (1e3 * best) / users.length;
}

const counts = USERS.map(plainReads);
assert.deepEqual(USERS.map(subjectReads), counts);
const enabled = counts.reduce((sum, count) => sum + count);
console.log(enabled, connectMs);
console.log(bestMicros(200, USERS, plainReads));
console.log(bestMicros(200, USERS, subjectReads));
console.log(bestMicros(20, USERS, track));
console.log(bestMicros(5, USERS.slice(0, 1), useTestClient) / 1e3);
await flags.close();
