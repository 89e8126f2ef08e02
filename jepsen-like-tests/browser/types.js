// Writes openapi.d.ts: the types of the node's own OpenAPI document, for the console's modules.

import { writeFileSync } from 'node:fs';
import openapiTS, { astToString } from 'openapi-typescript';
import { Cluster } from './cluster.js';

const cluster = new Cluster();
let description;
try {
  await cluster.form(() => {});
  description = await (await fetch(`${cluster.url}/openapi.json`)).json();
} finally {
  await cluster.remove();
}
const options = { rootTypes: true, rootTypesNoSchemaPrefix: true, defaultNonNullable: false };
writeFileSync('openapi.d.ts', astToString(await openapiTS(description, options)));
