export type JsonValue = null | boolean | number | string | JsonValue[] | { [name: string]: JsonValue };

/** Strings, numbers, booleans, bigints, dates and arrays of them. Rules address nested objects by dotted name. */
export type Attributes = object | null;

export interface Options {
  environment: string;
  token?: string;
  /** Receive only this application's flags. */
  application?: string;
  /** The name in receipts. */
  clientId?: string;
  /** PEM certificates to trust instead of those of Node.js. */
  ca?: string | Uint8Array;
  /** An HTTP proxy to tunnel through: `http://[user:password@]host[:port]`. */
  proxy?: string;
  /** Saves the snapshot, so that the process can restart during an outage. */
  cacheFile?: string;
  /** A snapshot to start from: a cache file, or the body of `GET …/snapshot`. */
  bootstrap?: string | Uint8Array;
  /** A stricter staleness bound than the environment's. */
  stalenessMaxMs?: number;
  stalePolicy?: 'serve-last-good' | 'return-default';
  polling?: 'auto' | 'never' | 'only';
  exposures?: 'automatic' | 'explicit' | 'off';
  /** How long `Client.connect` waits for the first snapshot. The default is 10,000. */
  connectTimeoutMs?: number;
  /** The default is `console`. */
  logger?: { warn(message: string): void };
}

/** An evaluation, and the snapshot that it was made on. */
export interface Details {
  /** Absent if the caller's default applies. */
  value?: JsonValue;
  variant?: string;
  /** Such as RULE_MATCH, DISABLED, FLAG_NOT_FOUND, NOT_READY or STALE. */
  reason: string;
  /** Whether the flag's policy is enabled. It says nothing about the value. */
  enabled: boolean;
  ruleId?: string;
  experiment?: string;
  detail?: string;
  bucket?: number;
  exposureDue: boolean;
  /** The version at which the flag, or anything it uses, last changed. */
  configVersion: number;
  version?: number;
  /** Whether the snapshot is proved to be within the staleness bound. */
  fresh: boolean;
  /** An upper bound on the snapshot's age; absent if unknown. */
  ageMs?: number;
}

/** Flags that changed, directly or through a segment or prerequisite. */
export interface Change {
  version: number;
  flags: string[];
}

/** A client at one moment. A test client has no connection fields. */
export interface Status {
  version: number | null;
  fresh: boolean;
  ageMs: number | null;
  /** Exposures and outcomes. */
  exposures: { recorded: number; sent: number; rejected: number; dropped: number };
  endpoint?: string;
  connected?: boolean;
  polling?: boolean;
  /** The newest version in a receipt. */
  acknowledged?: number | null;
  failures?: number;
  /** The last connection error, which may be long over. */
  lastError?: string | null;
}
