'use client';

import {
  type Client,
  type EvaluationContext,
  OpenFeature,
  OpenFeatureProvider,
} from '@openfeature/react-sdk';
import { PennonWebProvider, renderClient, type WebOptions } from 'pennon/web';
import { type ReactNode, useMemo } from 'react';

/** Set only in the browser. */
export let provider: PennonWebProvider | undefined;

function createClient(options: WebOptions, context: EvaluationContext): Client {
  if (typeof window === 'undefined') return renderClient(options.initial);
  // Where cookies are blocked, reading `localStorage` throws.
  provider = new PennonWebProvider({
    ...options,
    storage: navigator.cookieEnabled ? localStorage : undefined,
  });
  return OpenFeature.setProvider(provider, context).getClient();
}

export function Flags({
  options,
  context,
  children,
}: {
  options: WebOptions;
  context: EvaluationContext;
  children: ReactNode;
}) {
  // After a login, a new provider starts with the values that the server has just sent.
  const client = useMemo(() => createClient(options, context), [JSON.stringify(context)]);
  return <OpenFeatureProvider client={client}>{children}</OpenFeatureProvider>;
}
