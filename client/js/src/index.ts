export { Client } from './client.js';
export { Flags } from './flags.js';
export { SubjectFlags } from './subject-flags.js';
export type {
  Attributes,
  Change,
  Details,
  Flushed,
  JsonValue,
  Options,
  OutcomeId,
  Status,
  SubjectKey,
} from './types.js';
