'use client';

import { useEffect } from 'react';
import { provider } from '../flags';

export default function Thanks() {
  // `useTrack` would drop the purchase if the provider is not ready yet.
  useEffect(() => provider?.track('purchase'), []);
  return <p>Thank you</p>;
}
