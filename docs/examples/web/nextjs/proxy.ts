// Gives each browser an id, which stays the same across logins.

import { type NextRequest, NextResponse } from 'next/server';

export function proxy(request: NextRequest) {
  if (request.cookies.has('device')) return NextResponse.next();
  const device = crypto.randomUUID();
  request.cookies.set('device', device);
  const response = NextResponse.next({ request });
  response.cookies.set('device', device, { maxAge: 365 * 86_400, sameSite: 'lax' });
  return response;
}
