// What all clients do with their options.

import { type Log, quote } from './log.js';
import type { CommonOptions } from './types.js';
import { encode } from './utf8.js';

export const COMMON_OPTIONS: readonly (keyof CommonOptions)[] = [
  'environment',
  'token',
  'application',
  'clientId',
  'service',
  'serviceVersion',
  'host',
  'bootstrap',
  'stalenessMaxMs',
  'stalePolicy',
  'exposures',
  'exposureCapacity',
  'logger',
];

/** Only warns, so that a misspelt option does not stop an application. */
export function reportUnknown(options: object, known: readonly string[], log: Log): void {
  for (const name of Object.keys(options)) {
    if (!known.includes(name))
      log.warn(
        `unknown option ${quote(name)} is ignored; the options are ${known.toSorted().join(', ')}`,
      );
  }
}

/** The fields of `Options` in wasm/messages.rs that do not depend on the runtime. */
export function connectionOptions(
  urls: string | readonly string[] | undefined,
  options: Partial<CommonOptions>,
) {
  const { environment, application, stalenessMaxMs } = options;
  if (urls === undefined) throw new TypeError('no endpoint is configured');
  if (stalenessMaxMs !== undefined && !(stalenessMaxMs >= 0))
    throw new TypeError('stalenessMaxMs must not be negative');
  const service = options.service || variable('OTEL_SERVICE_NAME');
  const host = options.host || variable('PENNON_HOST');
  return {
    urls: typeof urls === 'string' ? urls.split(',') : urls,
    environment,
    application,
    service,
    serviceVersion: options.serviceVersion || undefined,
    resourceAttributes: variable('OTEL_RESOURCE_ATTRIBUTES'),
    host,
    stalenessMaxMs,
    token: options.token?.trim(),
  };
}

function variable(name: string): string | undefined {
  try {
    return process.env[name]?.trim() || undefined;
  } catch {
    // An edge runtime may have no `process`, or deny access to the variables.
    return undefined;
  }
}

export function bytesOf(content: string | Uint8Array): Uint8Array {
  return typeof content === 'string' ? encode(content) : new Uint8Array(content);
}
