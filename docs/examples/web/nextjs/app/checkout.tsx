'use client';

import { useBooleanFlagValue } from '@openfeature/react-sdk';

export function Checkout() {
  const isNew = useBooleanFlagValue('checkout.new-ui', false);
  return <form action="/thanks"><button>{isNew ? 'New checkout' : 'Old checkout'}</button></form>;
}
