// A real OpenID provider on loopback. Any password signs an account in.

import { generateKeyPairSync } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { SignJWT, decodeJwt } from 'jose';
import Provider from 'oidc-provider';

const GROUPS = {
  alice: ['developers'],
  bob: ['leads'],
  root: ['platform'],
  guest: [],
  'checkout-dev': ['checkout'],
  'search-dev': ['search'],
};

export class IdentityProvider {
  /** Claims that replace those of the next ID tokens, and a key that signs them instead. */
  forged = null;

  server = createServer().listen(0, '127.0.0.1');

  async listen() {
    await once(this.server, 'listening');
    this.issuer = `http://localhost:${this.server.address().port}`;
    return `issuer = "${this.issuer}"\nclient-id = "pennon"\n[groups]
      platform = { "*" = "admin" }\nleads = { production = "approver" }\ndevelopers = { "*" = "editor", production = "approver" }
      checkout = { "*" = "editor:checkout" }\nsearch = { "*" = "editor:search" }`;
  }

  serve(...redirects) {
    const { privateKey } = generateKeyPairSync('rsa', { modulusLength: 2048 });
    const provider = new Provider(this.issuer, {
      clients: [
        { client_id: 'pennon', token_endpoint_auth_method: 'none', redirect_uris: redirects },
      ],
      jwks: { keys: [{ ...privateKey.export({ format: 'jwk' }), kid: 'k' }] },
      claims: { email: ['email'], profile: ['name'], groups: ['groups'] },
      pkce: { required: () => true },
      ttl: Object.fromEntries(
        ['AccessToken', 'Grant', 'IdToken', 'Interaction', 'Session'].map((name) => [name, 600]),
      ),
      findAccount: (_, id) => ({
        accountId: id,
        claims: () => ({ sub: id, email: `${id}@example.com`, groups: GROUPS[id] }),
      }),
    });
    provider.use(async (context, next) => {
      await next();
      // Its sample pages load a font from the internet.
      if (typeof context.body === 'string')
        context.body = context.body.replace(/@import url\(.*?\);/, '');
      if (!this.forged || !context.body?.id_token) return;
      const { key = privateKey, ...claims } = this.forged;
      context.body.id_token = await new SignJWT({ ...decodeJwt(context.body.id_token), ...claims })
        .setProtectedHeader({ alg: 'RS256', kid: 'k' })
        .sign(key);
    });
    this.server.on('request', provider.callback());
  }

  close() {
    this.server.close();
    this.server.closeAllConnections();
  }
}

/** Fills in the provider's own pages. */
export async function logIn(page, account) {
  await page.locator('[name=login]').fill(account);
  await page.locator('[name=password]').fill('any');
  await page.getByRole('button', { name: 'Sign-in' }).click();
  await page.getByRole('button', { name: 'Continue' }).click();
}
