/** Shows the login page until someone is signed in. The address stays, so a deep link survives signing in. */

import { Spin } from 'antd';
import { lazy, Suspense, useEffect, useState, type ReactNode } from 'react';
import { Navigate, useLocation } from 'react-router';
import { identity } from '@/api/client';
import { redeem, refreshIdentity } from '@/api/session';
import { ErrorState } from '@/ui/states';
import { Boundary } from './Boundary';
import { Login } from './Login';
import { Shell } from './Shell';

const Join = lazy(() => import('./Join'));
const Manual = lazy(() => import('@/features/manual/Manual'));

const RETRY_MS = 3000;
const REFRESH_MS = 15_000;

/** Removes the code of a one-time login link from the address and the history, and returns it. */
function takeCode(): string | null {
  const code = location.pathname === '/login' ? new URLSearchParams(location.hash.slice(1)).get('code') : null;
  if (code) history.replaceState(null, '', '/login');
  return code;
}

const code = takeCode();
/** Resolves to whether a link was refused. */
const link = code ? redeem(code).then(Boolean, () => true) : Promise.resolve(false);

// Pasting a link into a tab that shows the login page changes only the fragment.
addEventListener('hashchange', () => ['/login', '/join'].includes(location.pathname) && location.reload());

/** A page that needs no login. */
function open(page: ReactNode): ReactNode {
  return (
    <Boundary>
      <Suspense>{page}</Suspense>
    </Boundary>
  );
}

export function Gate(): ReactNode {
  const me = identity.use();
  const { pathname } = useLocation();
  const [linkRefused, setLinkRefused] = useState(false);
  const [error, setError] = useState<unknown>();

  useEffect(() => {
    let timer: number | undefined;
    const refresh = (): void => {
      clearTimeout(timer);
      refreshIdentity().catch((cause: unknown) => {
        setError(cause);
        timer = window.setTimeout(refresh, RETRY_MS);
      });
    };
    void link.then(setLinkRefused).then(refresh);
    // Another tab may have signed in or out, and roles may have changed.
    addEventListener('focus', refresh);
    const interval = setInterval(() => identity.get() && !document.hidden && refresh(), REFRESH_MS);
    return () => {
      clearInterval(interval);
      clearTimeout(timer);
      removeEventListener('focus', refresh);
    };
  }, []);

  if (`${pathname}/`.startsWith('/manual/')) return open(<Manual />);
  if (me === undefined) return <main className="centered">{error ? <ErrorState error={error} /> : <Spin />}</main>;
  if (pathname === '/join') return open(<Join />);
  if (me === null) return <Login linkRefused={linkRefused} />;
  return pathname === '/login' ? <Navigate to="/" replace /> : <Shell key={me.principal} />;
}
