// A Cloudflare Worker for test_node_edge.py. Its bundler defines PENNON_URL and TOKEN.

/* global PENNON_URL, TOKEN */

import { EdgeClient } from 'pennon/edge';

const flags = new EdgeClient(PENNON_URL, {
  environment: 'production',
  token: TOKEN,
  wasm: globalThis.importedWasm,
});

export default {
  async fetch(request, env, context) {
    const [, flag, subject] = new URL(request.url).pathname.split('/');
    const refreshed = flags.refresh();
    // The runtime cancels the poll when this invocation ends.
    if (flag === 'abandon') return Response.json(null);
    await refreshed;
    const found = flags.pin().details(flag, subject);
    context.waitUntil(flags.flush());
    return Response.json(found);
  },
};
