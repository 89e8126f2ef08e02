// Finds types in the OpenAPI document: of a response by the requested path, and of a stored value by its kind.

import type * as schemas from './openapi.js';
import type { paths } from './openapi.js';

/** A path that remembers its parts. */
export type Path<Parts> = string & { readonly parts: Parts };

type Part<Text> = Text extends `{${string}}` ? string : Text;
type PartsOf<Route> = Route extends `${infer First}/${infer Rest}`
  ? [Part<First>, ...PartsOf<Rest>]
  : [Part<Route>];

/** The routes that a path from `path()`, or a literal one, can name. */
type RoutesOf<Where> = 'parts' extends keyof Where
  ? {
      [Route in keyof paths]: Where['parts'] extends PartsOf<
        Route extends `/v1/${infer Rest}` ? Rest : ''
      >
        ? Route
        : never;
    }[keyof paths]
  : Extract<`/${Where & string}`, keyof paths>;

type Body<Operation> = Operation extends {
  responses: { 200: { content: { 'application/json': infer Found } } };
}
  ? Found
  : never;

/** A path that is put together as text has no known response. */
type Response<Where, Method extends 'get' | 'post'> = string extends Where
  ? any
  : Body<paths[RoutesOf<Where> & keyof paths][Method]>;

export type Fetched<Where> = Response<Where, 'get'>;
export type Posted<Where> = Response<Where, 'post'>;
export type Read<Where> = Response<Where, 'get' | 'post'>;

interface Values {
  application: schemas.Application;
  environment: schemas.Environment;
  experiment: schemas.ExperimentConfig;
  flag: schemas.FlagConfig;
  metric: schemas.Metric;
  pending: schemas.PendingChange;
  policy: schemas.TargetingPolicy;
  segment: schemas.SegmentPolicy;
  token: schemas.Token;
  webhook: schemas.Webhook;
}

export type ValueOf<Kind> = Kind extends keyof Values ? Values[Kind] : any;

/** Pages name the kind of an object as plain text. */
type Draft = Omit<schemas.DraftEdit, 'object'> & {
  object: Omit<schemas.ObjectName, 'kind'> & { kind: string };
};

export type Edit = Omit<schemas.PreviewRequest, 'draft' | 'drafts'> & {
  draft?: Draft;
  drafts?: Draft[];
};
