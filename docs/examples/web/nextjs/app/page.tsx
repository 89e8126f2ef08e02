import { cookies } from 'next/headers';
import { Suspense } from 'react';
import { loadCart } from './cart';
import { Checkout } from './checkout';

async function logIn(form: FormData) {
  'use server';
  (await cookies()).set('user', String(form.get('user')));
}

async function Cart() {
  return <><p>{await loadCart()}</p><Checkout /></>;
}

export default function Page() {
  return (
    <main>
      <form action={logIn}><input name="user" aria-label="User" required /> <input type="submit" value="Log in" /></form>
      <Suspense fallback={<p>Loading the cart</p>}><Cart /></Suspense>
    </main>
  );
}
