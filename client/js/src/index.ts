export { Client } from './client.js';
export { Flags } from './flags.js';
export type { Attributes, Change, Details, JsonValue, Options, Status } from './types.js';
