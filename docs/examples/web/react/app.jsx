import { OpenFeatureProvider, useBooleanFlagValue, useTrack } from '@openfeature/react-sdk';

function Checkout() {
  const isNew = useBooleanFlagValue('checkout.new-ui', false);
  const { track } = useTrack();
  return <button onClick={() => track('purchase')}>{isNew ? 'New checkout' : 'Old checkout'}</button>;
}

export function App() {
  return <OpenFeatureProvider><Checkout /></OpenFeatureProvider>;
}
