// A site with the pages of docs/examples/web, a proxy in front of a node, and Chromium. test_web.py starts the node.

import { once } from 'node:events';
import { createServer, request as forward } from 'node:http';
import { buildSync } from 'esbuild';
import { chromium } from 'playwright-core';

export const { NODE_URL, BROWSER_TOKEN, ADMIN_TOKEN, PORT, CHROMIUM } = process.env;
export const FLAG = 'checkout.new-ui';
export const EXAMPLES = `${import.meta.dirname}/../examples/web`;

export function bundle(options) {
  const settings = {
    bundle: true,
    format: 'esm',
    jsx: 'automatic',
    write: false,
    absWorkingDir: import.meta.dirname,
  };
  return buildSync({ ...settings, ...options }).outputFiles[0].text;
}

export async function api(method, path, body) {
  const headers = { authorization: `Bearer ${ADMIN_TOKEN}`, 'content-type': 'application/json' };
  const response = await fetch(`${NODE_URL}/v1/${path}`, {
    method,
    headers,
    body: JSON.stringify(body),
  });
  if (!response.ok) throw new Error(await response.text());
  return response.json();
}

export function putFlag(key, policy = {}, definition = {}) {
  return api('POST', 'changes', [
    {
      op: 'put',
      kind: 'flag',
      key,
      value: {
        type: 'boolean',
        variants: { on: true, off: false },
        off_variant: 'off',
        server_only: false,
        ...definition,
      },
    },
    {
      op: 'put',
      kind: 'policy',
      environment: 'production',
      key,
      value: { enabled: true, default: { variant: 'on' }, ...policy },
    },
  ]);
}

export const events = async (user) =>
  (await api('GET', 'environments/production/events?limit=1000')).items.filter(
    (event) => event.subject_key === user,
  );

export const disable = () => putFlag(FLAG, { enabled: false });

export async function until(condition) {
  for (const end = Date.now() + 60_000; !(await condition());) {
    if (Date.now() > end) throw new Error(`never true: ${condition}`);
    await new Promise((resolve) => setTimeout(resolve, 100));
  }
}

export async function listen(port, handler) {
  const server = createServer(handler).listen(port, '127.0.0.1');
  await once(server, 'listening');
  return server;
}

/** `set('502')` cuts the streams and answers as a load balancer does; `set('silent')` holds everything back and cuts nothing. */
async function startProxy() {
  let mode = 'open';
  const responses = new Set();
  const held = [];
  const log = [];
  const server = await listen(0, (request, response) => {
    if (mode === '502') return response.writeHead(502).end('Bad Gateway');
    if (mode === 'silent') return held.push(response);
    const upstream = forward(
      NODE_URL + request.url,
      { method: request.method, headers: request.headers },
      (answer) => {
        responses.add(answer);
        log.push(`${request.method} ${request.url.split('/').at(-1)} ${answer.statusCode}`);
        answer.pipe(response.writeHead(answer.statusCode, answer.headers));
      },
    );
    upstream.on('error', () => response.destroy());
    response.on('close', () => upstream.destroy());
    return request.pipe(upstream);
  });
  const set = (next) => {
    mode = next;
    if (mode === '502') server.closeAllConnections();
    if (mode === 'silent') for (const answer of responses) answer.unpipe();
    else for (const response of held.splice(0)) response.destroy();
  };
  return { server, set, log, url: `http://127.0.0.1:${server.address().port}` };
}

/** A browser profile of its own. */
export async function newVisitor(browser, t) {
  const context = await browser.newContext({
    baseURL: `http://localhost:${PORT}`,
    ignoreHTTPSErrors: true,
  });
  context.setDefaultTimeout(60_000);
  t?.after(() => context.close());
  // Every text that the button has had.
  await context.addInitScript(`window.shown = []; new MutationObserver(() => {
    const text = document.querySelector('button')?.textContent;
    if (text && text !== shown.at(-1)) shown.push(text);
  }).observe(document, { subtree: true, childList: true, characterData: true });`);
  const open = async (path, options) => {
    const page = await context.newPage();
    await page.goto(path, options);
    return page;
  };
  return { context, open };
}

/** `pages` has each page's script, and perhaps a function that renders its body for a user. */
export async function startSite(pages, launchOptions) {
  const proxy = await startProxy();
  const server = await listen(PORT, (request, response) => {
    const { pathname, searchParams } = new URL(request.url, 'http://site');
    const [name, extension] = pathname.slice(1).split('.');
    if (!pages[name]) return response.writeHead(204).end();
    const { script, body = () => '<button></button>' } = pages[name];
    if (extension) return response.setHeader('content-type', 'text/javascript').end(script);
    const user = searchParams.get('user') ?? 'user-42';
    const data = `data-url="${searchParams.get('url') ?? proxy.url}" data-token="${BROWSER_TOKEN}" data-user="${user}"`;
    return response
      .setHeader('content-type', 'text/html; charset=utf-8')
      .end(`<body ${data}>${body(user)}<script type="module" src="/${name}.js"></script>`);
  });
  const browser = await chromium.launch({ executablePath: CHROMIUM, ...launchOptions });
  return {
    proxy,
    browser,
    /** A new visitor's browser, with the flag on and no outage. */
    async visitor(t) {
      proxy.set('open');
      await putFlag(FLAG);
      proxy.log.length = 0;
      return newVisitor(browser, t);
    },
    async close() {
      await browser.close();
      for (const one of [server, proxy.server]) one.close().closeAllConnections();
    },
  };
}

export const sees = (page, text) => page.getByText(`${text} checkout`).waitFor();
