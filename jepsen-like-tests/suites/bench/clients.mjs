// The Node.js half of clients.py: a line of JSON in, a line of JSON out.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import LaunchDarkly from '@launchdarkly/node-server-sdk';
import { TestData } from '@launchdarkly/node-server-sdk/integrations';
import { FlagdCore } from '@openfeature/flagd-core';
import { Client } from 'pennon';
import { InMemStorageProvider, Unleash } from 'unleash-client';

const REPEATS = 30;
let flags, subjects;

/** For each engine, the form in which it takes a subject, and an evaluation. The other engines make no request. */
async function engines(setup) {
  const data = new TestData();
  await data.usePreconfiguredFlag(setup.launchdarkly);
  const darkly = LaunchDarkly.init('none', {
    updateProcessor: data.getFactory(),
    sendEvents: false,
    logger: LaunchDarkly.basicLogger({ level: 'error' }),
  });
  await darkly.waitForInitialization({ timeout: 10 });
  const unleash = new Unleash({
    appName: 'bench',
    url: setup.urls[0],
    refreshInterval: 0,
    disableMetrics: true,
    storageProvider: new InMemStorageProvider(),
    bootstrap: { data: setup.unleash.features },
  });
  await once(unleash, 'ready');
  const flagd = new FlagdCore();
  flagd.setConfigurations(JSON.stringify(setup.flagd));
  return {
    Pennon: [(key, fields) => ({ key, fields }), (s) => flags.isEnabled('f', s.key, s.fields)],
    LaunchDarkly: [
      (key, fields) => ({ kind: 'user', key, ...fields }),
      (s) => darkly.variation('f', s, null),
    ],
    Unleash: [(userId, properties) => ({ userId, properties }), (s) => unleash.isEnabled('f', s)],
    flagd: [
      (targetingKey, fields) => ({ targetingKey, ...fields }),
      (s) => flagd.resolveBooleanEvaluation('f', false, s).value,
    ],
  };
}

async function time(setup) {
  flags = await Client.connect(setup.urls, { environment: 'production' });
  subjects = setup.subjects;
  const [all, times] = [Object.entries(await engines(setup)), {}];
  for (let round = 0; round < setup.rounds; round++) {
    for (const [name, [shape, evaluate]] of all) {
      assert.deepEqual(
        await Promise.all(setup.probes.map((probe) => evaluate(shape(...probe)))),
        [false, true, true, true, true],
        name,
      );
      const shaped = subjects.map((subject) => shape(...subject));
      const [began, count] = [process.cpuUsage(), REPEATS * shaped.length];
      let enabled = 0;
      for (let n = 0; n < count; n++) {
        const result = evaluate(shaped[n % shaped.length]);
        enabled += typeof result === 'boolean' ? result : await result;
      }
      const { user, system } = process.cpuUsage(began);
      (times[name] ??= []).push((user + system) / count);
      assert.ok(Math.abs(enabled / count - 0.5) < 0.1, name);
    }
  }
  return times;
}

async function follow({ version }) {
  await flags.waitFor(version);
  flags.pin().details('f', ...subjects[0]);
  return subjects.filter(([key, fields]) => flags.isEnabled('f', key, fields)).length;
}

for await (const line of createInterface({ input: process.stdin })) {
  console.log(JSON.stringify(await (flags ? follow : time)(JSON.parse(line))));
}
process.exit();
