// Creates a flag and reads a policy with the types from openapi-typescript.

import assert from 'node:assert/strict';
import createClient from 'openapi-fetch';
import type { components, paths } from './pennon.js';

const client = createClient<paths>({ baseUrl: process.argv[2] });
const path = { environment: 'typescript', flag: 'typescript/checkout' };
const params = { path, header: { 'If-None-Match': '*' } };
const policy: components['schemas']['TargetingPolicy'] = {
  enabled: true,
  rules: [{ when: [{ attribute: 'country', op: 'in', values: ['DE'] }], serve: { variant: 'on' } }],
  default: {
    rollout: {
      weights: [
        { variant: 'on', weight: 1 },
        { variant: 'off', weight: 9 },
      ],
    },
  },
};

const writes = [
  await client.PUT('/v1/environments/{environment}', { params, body: {} }),
  await client.PUT('/v1/flags/{flag}', {
    params,
    body: { type: 'boolean', variants: { on: true, off: false }, off_variant: 'off' },
  }),
  await client.PUT('/v1/environments/{environment}/policies/{flag}', { params, body: policy }),
];
for (const write of writes) assert.ok(write.data?.version, write.error?.detail);

const read = await client.GET('/v1/environments/{environment}/policies/{flag}', {
  params: { path },
});
assert.deepEqual(read.data?.value, policy);

const evaluation = await client.POST('/v1/environments/{environment}/evaluate/{flag}', {
  params: { path },
  body: { subject_key: 'ann', attributes: { country: 'DE' } },
});
assert.equal(evaluation.data?.reason, 'RULE_MATCH');
