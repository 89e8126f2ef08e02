import { OpenFeatureProvider, useBooleanFlagValue, useTrack } from '@openfeature/react-sdk';

function Checkout() {
  const isNew = useBooleanFlagValue('checkout.new-ui', false);
  const { track } = useTrack();
  return (
    <button onClick={() => track('purchase')}>{isNew ? 'New checkout' : 'Old checkout'}</button>
  );
}

/** @param {{ client?: import('@openfeature/react-sdk').Client }} props The server passes the client of its request. */
export function App({ client }) {
  return (
    <OpenFeatureProvider client={client}>
      <Checkout />
    </OpenFeatureProvider>
  );
}
