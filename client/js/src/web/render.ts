// Rendering on a server, where concurrent requests must share no provider.

import {
  type Client,
  ErrorCode,
  type EvaluationDetails,
  type FlagValue,
  ProviderStatus,
  type ResolutionDetails,
} from '@openfeature/web-sdk';
import { warn } from './nodes.js';
import { detailsOf, failure, type InitialFlags, type ValueType } from './values.js';

function read<T>(
  initial: InitialFlags | null | undefined,
  type: ValueType,
  flag: string,
  defaultValue: T,
): ResolutionDetails<T> {
  if (!initial?.flags) return failure(ErrorCode.PROVIDER_NOT_READY, flag, defaultValue);
  return detailsOf(
    initial.flags.find(({ key }) => key === flag),
    type,
    flag,
    defaultValue,
  );
}

/** A client with the flags of one request, for `<OpenFeatureProvider client={…}>`. It records nothing, and runs no hooks or handlers. */
export function renderClient(initial: InitialFlags | null | undefined): Client {
  const details =
    (type: ValueType) =>
    <T extends FlagValue>(flagKey: string, defaultValue: T): EvaluationDetails<T> => ({
      flagKey,
      flagMetadata: {},
      ...read(initial, type, flagKey, defaultValue),
    });
  const value =
    (type: ValueType) =>
    <T>(flag: string, defaultValue: T): T =>
      read(initial, type, flag, defaultValue).value;
  const client: Client = {
    metadata: { providerMetadata: { name: 'pennon' } },
    // With NOT_READY, a component that suspends would wait forever.
    providerStatus: initial ? ProviderStatus.READY : ProviderStatus.ERROR,
    getBooleanValue: value('boolean'),
    getStringValue: value('string'),
    getNumberValue: value('number'),
    getObjectValue: value('object'),
    getBooleanDetails: details('boolean'),
    getStringDetails: details('string'),
    getNumberDetails: details('number'),
    getObjectDetails: details('object'),
    track: (metric) => warn(`not recorded: renderClient cannot track ${metric}`),
    addHandler: () => {},
    removeHandler: () => {},
    getHandlers: () => [],
    getHooks: () => [],
    addHooks: () => client,
    clearHooks: () => client,
    setLogger: () => client,
  };
  return client;
}
