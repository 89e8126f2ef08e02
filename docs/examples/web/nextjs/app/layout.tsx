// Evaluates the visitor's flags on the server, for each request.

import { cookies } from 'next/headers';
import { Client } from 'pennon';
import type { ReactNode } from 'react';
import { Flags } from './flags';

const {
  PENNON_URL: url = '',
  PENNON_ENV: environment = '',
  PENNON_TOKEN,
  PENNON_BROWSER_TOKEN,
} = process.env;
// Next.js can load a module more than once, and a process needs only one client.
const shared = globalThis as { pennon?: Promise<Client> };

async function connect(): Promise<Client> {
  const client = new Client(url, { environment, token: PENNON_TOKEN });
  // During an outage, pages get the defaults while the client keeps trying.
  await client.ready().catch(console.warn);
  return client;
}

export default async function Layout({ children }: { children: ReactNode }) {
  const jar = await cookies();
  const device = jar.get('device')?.value ?? '';
  // A real application takes the user from its session. A cookie that an action has just deleted is empty.
  const targetingKey = jar.get('user')?.value || device;
  const client = await (shared.pennon ??= connect());
  const initial = JSON.parse(client.browserFlags(targetingKey, { device }));
  const options = { url: url.split(','), environment, token: PENNON_BROWSER_TOKEN, initial };
  return (
    <html lang="en">
      <body>
        <Flags options={options} context={{ targetingKey, device }}>
          {children}
        </Flags>
      </body>
    </html>
  );
}
