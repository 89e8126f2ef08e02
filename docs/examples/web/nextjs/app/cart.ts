import { setTimeout } from 'node:timers/promises';

/** Stands for a slow query. */
export function loadCart(): Promise<string> {
  return setTimeout(1000, 'One teapot');
}
