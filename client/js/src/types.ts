export type JsonValue =
  null | boolean | number | string | JsonValue[] | { [name: string]: JsonValue };

/** Strings, numbers, booleans, bigints, dates and arrays of them. Rules address nested objects by dotted name. */
export type Attributes = object | null;

/** A string, a whole number, UTF-8 bytes, or an object with a text form, such as an ObjectId. */
export type SubjectKey = string | number | bigint | object;

/** What identifies an outcome, such as an order's id: a string, a number, or an object with a text form. */
export type OutcomeId = string | number | bigint | object | null;

export interface Logger {
  warn(message: string): void;
}

/** The options of all clients. */
export interface CommonOptions {
  environment: string;
  token?: string;
  /** Receive only this application's flags. */
  application?: string;
  /** The name in receipts. */
  clientId?: string;
  /** The service that evaluation counts are reported for. The default is `OTEL_SERVICE_NAME`, or else the program's name. */
  service?: string;
  /** The version of your program. The default is `service.version` in `OTEL_RESOURCE_ATTRIBUTES`. */
  serviceVersion?: string;
  /** The attribute `$host`, and the host that nodes list this client with. The default is `PENNON_HOST`, or else the host name. */
  host?: string;
  /** A snapshot to start from: a cache file, or the body of `GET …/snapshot`. */
  bootstrap?: string | Uint8Array;
  /** A stricter staleness bound than the environment's. */
  stalenessMaxMs?: number;
  stalePolicy?: 'serve-last-good' | 'return-default';
  exposures?: 'automatic' | 'explicit' | 'off';
  /** How many events can wait for upload. The default is 250,000. */
  exposureCapacity?: number;
  /** The default is `console`. */
  logger?: Logger;
}

export interface Options extends CommonOptions {
  /** A file with the token. It is read again when a node rejects the token. */
  tokenFile?: string;
  /** PEM certificates to trust instead of those of Node.js. */
  ca?: string | Uint8Array;
  /** A file with such certificates, which is read again when a TLS handshake fails. `ca` takes precedence. */
  caFile?: string;
  /** URLs that are used only while none of the others is fresh. */
  fallbackUrls?: string | readonly string[];
  /** An HTTP proxy to tunnel through: `http://[user:password@]host[:port]`. */
  proxy?: string;
  /** Saves the snapshot, so that the process can restart during an outage. */
  cacheFile?: string;
  polling?: 'auto' | 'never' | 'only';
  /** Marks a serverless function or job. Nodes do not wait for its receipts or warn when it disappears, and `flush` also sends counts. */
  onDemand?: boolean;
  /** Whether to evaluate proposed changes for live reviews, and report counts of their results. The default is true. */
  liveReview?: boolean;
  /** How long `Client.connect` waits for the first snapshot. The default is 10,000. */
  connectTimeoutMs?: number;
}

export interface Flushed {
  /** Events that were dropped or rejected since the last flush. */
  lost: number;
}

/** An evaluation, and the snapshot that it was made on. */
export interface Details {
  /** Absent if the caller's default applies. */
  value?: JsonValue;
  /** The value as JSON text, only if it has an integer that `value` rounds. */
  exactJson?: string;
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
  /** The flag's metadata, if it has any. */
  metadata?: Record<string, string | number | boolean>;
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
  /** Whether a node rejected the token, and none has accepted it since. */
  tokenRejected?: boolean;
  /** The last connection error, which may be long over. */
  lastError?: string | null;
}
