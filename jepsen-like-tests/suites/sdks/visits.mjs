// Visits docs/examples/web for test_live_review.py: a user's key in, the text of the page's button out.

import { createInterface } from 'node:readline';
import { bundle, EXAMPLES, NODE_URL, startSite } from './site.mjs';

const site = await startSite({
  main: { script: bundle({ entryPoints: [`${EXAMPLES}/main.js`] }) },
});
const { open } = await site.visitor({ after() {} });
console.log('ready');
for await (const user of createInterface({ input: process.stdin })) {
  const page = await open(`/main?url=${NODE_URL}&user=${user}`);
  const text = await page.getByText('checkout').textContent();
  // A page reports its reads when the visitor leaves.
  await page.goto('about:blank');
  console.log(text);
}
await site.close();
