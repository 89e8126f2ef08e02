// @ts-check
// Flags in the node's words.

import { path, read } from '../api.js';
/** @import { Json, Page } from '../store.js' */

/** @type {(page: Page, env: string, flags: string[], options?: Json) => Promise<Json[]>} */
export const describe = async (page, env, flags, options) => (
  await read(path('environments', env, 'describe'), {}, page.signal, { flags, ...options })
).items;
