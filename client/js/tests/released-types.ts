// Code that was written for earlier releases must still compile. `npm run lint` checks it.

import type { Client, Flushed } from '../src/index.js';

declare const client: Client;
type Mock = Pick<Client, 'flush'>;
/** What `mockResolvedValue` takes in Jest and Vitest. */
type Resolved = Awaited<ReturnType<Client['flush']>>;

// Release 0.2.0.
export const done: Promise<void> = client.flush();
export const emptyMock: Mock = { flush: () => Promise.resolve() };
export const emptyResult: Resolved = undefined;

// Release 0.3.0.
export const flushed: Promise<Flushed> = client.flush(100);
export const countingMock: Mock = { flush: () => Promise.resolve({ lost: 0 } as Flushed & void) };

export async function theResultIsTyped(): Promise<string> {
  const { lost } = await client.flush();
  // @ts-expect-error It is a number.
  return lost;
}
