import { cookies } from 'next/headers';
import { redirect } from 'next/navigation';
import { Suspense } from 'react';
import { loadCart } from './cart';
import { Checkout } from './checkout';

async function logIn(form: FormData) {
  'use server';
  (await cookies()).set('user', String(form.get('user')));
}

async function logOut() {
  'use server';
  (await cookies()).delete('user');
}

async function placeOrder() {
  'use server';
  redirect(`/thanks?order=${crypto.randomUUID()}`);
}

async function Cart() {
  return (
    <>
      <p>{await loadCart()}</p>
      <Checkout action={placeOrder} />
    </>
  );
}

export default function Page() {
  return (
    <main>
      <form action={logIn}>
        <input name="user" aria-label="User" required /> <input type="submit" value="Log in" />
      </form>
      <form action={logOut}>
        <input type="submit" value="Log out" />
      </form>
      <Suspense fallback={<p>Loading the cart</p>}>
        <Cart />
      </Suspense>
    </main>
  );
}
