// The modules of Node.js. An ESM bundle of this CommonJS package has no `require`, and Node.js before 20.16 has nothing else.

/* eslint-disable @typescript-eslint/no-require-imports */

export const fs = process.getBuiltinModule?.('node:fs') ?? (require('node:fs') as never);
export const http = process.getBuiltinModule?.('node:http') ?? (require('node:http') as never);
export const net = process.getBuiltinModule?.('node:net') ?? (require('node:net') as never);
export const os = process.getBuiltinModule?.('node:os') ?? (require('node:os') as never);
export const path = process.getBuiltinModule?.('node:path') ?? (require('node:path') as never);
export const perfHooks =
  process.getBuiltinModule?.('node:perf_hooks') ?? (require('node:perf_hooks') as never);
export const tls = process.getBuiltinModule?.('node:tls') ?? (require('node:tls') as never);
export const util = process.getBuiltinModule?.('node:util') ?? (require('node:util') as never);
export const crypto =
  process.getBuiltinModule?.('node:crypto') ?? (require('node:crypto') as never);

/** Under jsdom, the global timers are a browser's. */
export const timers =
  process.getBuiltinModule?.('node:timers') ?? (require('node:timers') as never);
