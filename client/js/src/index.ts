export { Client } from './client.js';
export { Flags } from './flags.js';
export type {
  Attributes,
  Change,
  Details,
  Flushed,
  JsonValue,
  Options,
  Status,
  SubjectKey,
} from './types.js';
