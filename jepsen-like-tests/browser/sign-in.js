// Tests whose cluster has an identity provider.

import { writeFileSync } from 'node:fs';
import { test as base } from './fixtures.js';
import { IdentityProvider, logIn } from './provider.js';

export const test = base.extend({
  // eslint-disable-next-line no-empty-pattern -- Playwright reads a fixture's dependencies from this pattern.
  async provider({}, use) {
    const provider = new IdentityProvider();
    provider.settings = await provider.listen();
    await use(provider);
    provider.close();
  },
  async prepare({ provider }, use) {
    await use((cluster) => {
      cluster.token = 'a'.repeat(32);
      writeFileSync(`${cluster.folder}/admin`, cluster.token);
      writeFileSync(`${cluster.folder}/oidc.toml`, provider.settings);
      cluster.options = [
        '--admin-token-file',
        'admin',
        '--oidc-file',
        'oidc.toml',
        '--webhook-allow',
        `${provider.issuer}/hooks`,
      ];
      provider.serve(`${cluster.url}/console/`, `http://${cluster.addresses[6]}/callback`);
    });
  },
});

export async function signIn(page, cluster, account) {
  await page.goto(`${cluster.url}/console/`);
  await page.getByRole('button', { name: 'Sign in with SSO' }).click();
  if (account) await logIn(page, account);
}
