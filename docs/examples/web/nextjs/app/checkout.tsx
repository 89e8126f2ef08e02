'use client';

import { useBooleanFlagValue } from '@openfeature/react-sdk';

export function Checkout({ action }: { action: () => Promise<void> }) {
  const isNew = useBooleanFlagValue('checkout.new-ui', false);
  return (
    <form action={action}>
      <button>{isNew ? 'New checkout' : 'Old checkout'}</button>
    </form>
  );
}
