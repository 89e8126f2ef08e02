// Evaluated flags, as OFREP and `browserFlags` give them, and how one is read.

import {
  ErrorCode,
  type FlagMetadata,
  type JsonValue,
  type ResolutionDetails,
} from '@openfeature/web-sdk';

export interface FlagResult {
  key: string;
  reason: string;
  variant: string | null;
  metadata: FlagMetadata;
  /** Absent if the default in the code applies. */
  value?: JsonValue;
}

/** The parsed result of a server client's `browserFlags`. */
export interface InitialFlags {
  version: number;
  subject_key: string;
  flags: FlagResult[];
}

export type ValueType = 'boolean' | 'string' | 'number' | 'object';

export function failure<T>(
  errorCode: ErrorCode,
  flag: string,
  defaultValue: T,
): ResolutionDetails<T> {
  return {
    value: defaultValue,
    reason: 'ERROR',
    errorCode,
    errorMessage: `flag ${flag}: ${errorCode}`,
  };
}

export function detailsOf<T>(
  found: FlagResult | undefined,
  type: ValueType,
  flag: string,
  defaultValue: T,
): ResolutionDetails<T> {
  if (!found) return failure(ErrorCode.FLAG_NOT_FOUND, flag, defaultValue);
  const { value, variant, reason, metadata } = found;
  if (value !== undefined && typeof value !== type)
    return failure(ErrorCode.TYPE_MISMATCH, flag, defaultValue);
  const flagMetadata = { ...metadata, version: String(metadata.config_version) };
  return {
    value: (value ?? defaultValue) as T,
    variant: variant ?? undefined,
    reason,
    flagMetadata,
  };
}

/** Whether every context gets this result. */
export function isForEveryone({ reason }: FlagResult): boolean {
  return reason === 'DISABLED' || reason === 'STATIC';
}

/** A result that no node has confirmed for too long. */
export function asStale(found: FlagResult): FlagResult {
  return { ...found, reason: 'STALE', value: found.metadata.on_stale ? undefined : found.value };
}
