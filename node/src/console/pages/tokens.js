// @ts-check
// Access tokens. The secret is generated here, and the cluster stores only its hash.

import * as api from '../api.js';
import { change } from '../change.js';
import { h, moment } from '../dom.js';
import { hasProvider, startSignIn } from '../session.js';
import { field, form, numberField, select, submit } from '../ui/controls.js';
import { card, heading, hint, notice, objectTable, row } from '../ui/layout.js';
import { reviewButton } from '../ui/review.js';
/** @import { Json, Page } from '../store.js' */

const ROLES = [['admin', 'Admin: everything'], ['writer', 'Writer: edit flags'], ['server', 'Server: stream rules'], ['browser', 'Browser: values only']];

/** @param {Uint8Array} bytes */
const hex = (bytes) => Array.from(bytes, (byte) => byte.toString(16).padStart(2, '0')).join('');

/** @param {Json} values */
async function create({ kind, environment, days, ...fields }) {
  if (!crypto.subtle) throw new Error('Creating a token needs HTTPS or localhost. Use pennon token create instead.');
  const [id, random] = [6, 32].map((length) => hex(crypto.getRandomValues(new Uint8Array(length))));
  const secret = `pn_${kind}_${id}_${random}`;
  const sha256 = hex(new Uint8Array(await crypto.subtle.digest('SHA-256', new TextEncoder().encode(secret))));
  const text = JSON.stringify({
    kind, sha256, ...fields, environments: kind === 'admin' ? undefined : [environment],
    expires_at: days && new Date(Date.now() + days * 86_400_000).toISOString(),
  });
  // The first token is needed from the moment it exists, even to retry its own creation.
  const isFirst = !api.token.get();
  if (isFirst) api.token.set(secret);
  const copy = () => [hint('Copy the token now. It cannot be shown again.'), h('pre', null, secret)];
  const written = await change({
    title: `Create this ${kind} token?`,
    about: [isFirst && notice('Creating the first token turns on authentication for all clients.'), copy()],
    after: copy(),
    label: 'Create',
    request: { method: 'PUT', where: api.path('tokens', id), text, at: 0 },
    environments: [],
  });
  if (isFirst && !written) api.token.set(null);
}

/** @param {Page} page */
export async function tokensPage(page) {
  const values = { kind: api.token.get() ? 'server' : 'admin', environment: page.env };
  const columns = ['Token', 'Role', 'Environments', 'Restrictions', 'Updated', 'Action'];
  return [heading('Tokens'), card('New token', form(() => create(values).then(page.refresh), row(
    select('Role', values.kind, ROLES, (kind) => { values.kind = kind; }),
    select('Scope (except admins)', page.env, [...page.environments.keys(), ['*', 'All environments']], (env) => { values.environment = env; }),
    field('Name', values, 'name'), field('Description', values, 'description'),
  ), row(
    field('Expires after (days)', values, 'days', { type: 'number', min: 1, max: 36_500 }),
    field('Application (server and browser)', values, 'application'), numberField('Requests per second', values, 'rate_limit'), submit('Create token'),
  ))), objectTable(page, await page.store.list('token'), columns, ({ key, value, updated_at: at }) => [
    [key, (value.person ?? value).name && ` (${(value.person ?? value).name})`, hint(value.description)],
    [value.kind, Object.entries(value.roles ?? {}).map(([env, role]) => hint(`${role} in ${env}`))], value.environments?.join(', ') ?? 'All',
    [value.application && hint(`Application ${value.application}`), value.expires_at && hint(`Until ${value.expires_at}`), value.rate_limit && hint(`${value.rate_limit} requests per second`)],
    moment(at),
    reviewButton(page, 'Revoke', () => ({ draft: { object: { kind: 'token', key }, base: value } })),
  ])];
}

/** @param {string | null} error @param {() => unknown} proceed */
export function signInPage(error, proceed) {
  const typed = { token: '' };
  const provider = h('div', { hidden: true }, form(startSignIn, row(submit('Sign in with SSO'))));
  hasProvider().then((has) => { provider.hidden = !has; });
  return h('div', { class: 'alone' }, heading('Sign in'), provider, hint('Enter an admin or writer token. It is kept until you close this tab.'), form(
    () => {
      api.token.set(typed.token.trim());
      return proceed();
    },
    // Password managers need a user name.
    h('input', { autocomplete: 'username', value: 'Pennon', hidden: true }),
    field('Token', typed, 'token', { type: 'password', required: true, autocomplete: 'current-password', pattern: '\\s*[!-~]+\\s*' }),
    submit('Sign in'), error && notice(error),
  ));
}
