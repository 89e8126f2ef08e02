// Visitors who fill a node's connections, for test_web.py: the name of a step in, "done" out.

import assert from 'node:assert/strict';
import { createInterface } from 'node:readline';
import {
  bundle,
  EXAMPLES,
  FLAG,
  newVisitor,
  NODE_URL,
  putFlag,
  sees,
  startSite,
  until,
} from './site.mjs';

const VISITORS_MAX = 60;
const site = await startSite({
  main: { script: bundle({ entryPoints: [`${EXAMPLES}/main.js`] }) },
});
await putFlag(FLAG);
const visitors = [];

async function visit() {
  assert.ok(visitors.length < VISITORS_MAX, 'the node refuses no stream');
  const { context, open } = await newVisitor(site.browser);
  const visitor = { context };
  const onStream = (event, isStreaming) =>
    context.on(event, (one) => {
      if (one.url().endsWith('/stream')) visitor.isStreaming = isStreaming(one);
    });
  onStream('response', (response) => response.ok());
  onStream('requestfinished', () => false);
  onStream('requestfailed', () => false);
  visitor.page = await open(`/main?url=${NODE_URL}`);
  await until(() => visitor.isStreaming !== undefined);
  visitors.push(visitor);
  await sees(visitor.page, 'New');
  return visitor;
}

const steps = {
  /** Adds visitors until the newest gets values, but no stream. */
  async fill() {
    while ((await visit()).isStreaming);
  },
  seeKillSwitch: () => Promise.all(visitors.map(({ page }) => sees(page, 'Old'))),
  async streamAgain() {
    const polling = visitors.find(({ isStreaming }) => !isStreaming);
    for (const other of visitors) if (other !== polling) await other.context.close();
    await until(() => polling.isStreaming);
  },
};
try {
  for await (const step of createInterface({ input: process.stdin })) {
    await steps[step]();
    console.log('done');
  }
} finally {
  await site.close();
}
