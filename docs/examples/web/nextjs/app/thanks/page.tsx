'use client';

import { useSearchParams } from 'next/navigation';
import { useEffect } from 'react';
import { provider } from '../flags';

export default function Thanks() {
  const order = useSearchParams().get('order');
  useEffect(() => {
    // `useTrack` would drop the purchase if the provider is not ready yet. With its id, the order counts once after a reload.
    if (order) provider?.track('purchase', { pennonId: order });
  }, [order]);
  return <p>Thank you</p>;
}
