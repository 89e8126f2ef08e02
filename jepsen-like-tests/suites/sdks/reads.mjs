// The getters of the conformance kit.

const GETTERS = {
  enabled: 'isEnabled',
  boolean: 'getBoolean',
  string: 'getString',
  integer: 'getBigInt',
  number: 'getNumber',
  json: 'getJson',
  details: 'details',
  record: 'recordExposure',
};
const RESOLVERS = {
  boolean: 'resolveBooleanEvaluation',
  string: 'resolveStringEvaluation',
  number: 'resolveNumberEvaluation',
};

/** Makes one read, through the OpenFeature provider if there is one and it has this getter. */
export function perform(flags, { flag, getter, key, attributes, default: fallback }, provider) {
  if (getter === 'all') return flags.allFlags(key, attributes);
  if (getter === 'browser') return flags.browserFlags(key, attributes);
  if (!provider || !RESOLVERS[getter])
    return flags[GETTERS[getter]](flag, key, attributes, fallback);
  return provider[RESOLVERS[getter]](flag, fallback, { targetingKey: key, ...attributes });
}
