// The outside services of a recording, on loopback: an OpenID provider that signs alice in without asking, webhook
// receivers, an empty Prometheus, and ClickHouse servers with canned responses. Prints its URL.

import { generateKeyPairSync, sign } from 'node:crypto';
import { once } from 'node:events';
import { existsSync, readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { text } from 'node:stream/consumers';

const { publicKey, privateKey } = generateKeyPairSync('rsa', { modulusLength: 2048 });
const server = createServer().listen(0, '127.0.0.1');
await once(server, 'listening');
const issuer = `http://127.0.0.1:${server.address().port}`;

/**
 * @param {string} nonce
 * @returns {string}
 */
function idToken(nonce) {
  const now = Math.floor(Date.now() / 1000);
  const person = { sub: 'alice', email: 'alice@example.com', groups: ['developers'] };
  const claims = { ...person, iss: issuer, aud: 'pennon', iat: now, exp: now + 600, nonce };
  const signed = [{ alg: 'RS256' }, claims]
    .map((part) => Buffer.from(JSON.stringify(part)).toString('base64url'))
    .join('.');
  return `${signed}.${sign('sha256', Buffer.from(signed), privateKey).toString('base64url')}`;
}

/** @type {Record<string, (form: URLSearchParams) => object>} */
const routes = {
  '/.well-known/openid-configuration': () => ({
    issuer,
    authorization_endpoint: `${issuer}/authorize`,
    token_endpoint: `${issuer}/token`,
    jwks_uri: `${issuer}/keys`,
    response_types_supported: ['code'],
    subject_types_supported: ['public'],
    id_token_signing_alg_values_supported: ['RS256'],
  }),
  '/keys': () => ({ keys: [publicKey.export({ format: 'jwk' })] }),
  '/token': (form) => ({
    access_token: 'unused',
    token_type: 'Bearer',
    id_token: idToken(form.get('code')),
  }),
  '/api/v1/query': () => ({ status: 'success', data: { resultType: 'vector', result: [] } }),
  '/webhook': () => ({}),
};

/**
 * The server at /clickhouse/NAME reads NAME.json, which maps the start of a statement to its response.
 *
 * @param {string} name
 * @param {string} statement
 * @returns {string | undefined}
 */
function cannedResponse(name, statement) {
  const responses = existsSync(`${name}.json`)
    ? JSON.parse(readFileSync(`${name}.json`, 'utf8'))
    : {};
  return Object.entries(responses).find(([start]) => statement.startsWith(start))?.[1];
}

server.on('request', async (request, response) => {
  const { pathname, searchParams: query } = new URL(request.url, issuer);
  const body = await text(request);
  const form = new URLSearchParams(body);
  if (pathname === '/authorize') {
    // The code is the nonce, so the provider needs no state.
    const location = `${query.get('redirect_uri')}?state=${query.get('state')}&code=${query.get('nonce')}`;
    response.writeHead(302, { location }).end();
  } else if (pathname.startsWith('/status/')) {
    response.writeHead(Number(pathname.split('/')[2])).end();
  } else if (pathname.startsWith('/clickhouse/')) {
    const rows = cannedResponse(pathname.split('/')[2], body);
    response.writeHead(rows === undefined ? 503 : 200).end(rows);
  } else if (pathname in routes) {
    response
      .writeHead(200, { 'content-type': 'application/json' })
      .end(JSON.stringify(routes[pathname](form)));
  } else {
    response.writeHead(404).end();
  }
});
console.log(issuer);
