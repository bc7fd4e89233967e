/** Signing in and out, and the permissions of the signed-in user. */

import { withStorage } from '@/store';
import { body, hadSession, http, identity, queries, send, type Schema } from './client';
import { ApiError } from './error';

export type Permission = Schema['Permission'];

/** Reads who is signed in, and their current permissions. */
export async function refreshIdentity(): Promise<void> {
  try {
    // Asked first, because browsers log the 401 that `whoami` gives a visitor.
    if (!(await body(http.GET('/v1/login-methods'))).signed_in) return identity.set(null);
    const next = await body(http.GET('/v1/whoami'));
    if (next.principal !== identity.get()?.principal) queries.clear();
    if (JSON.stringify(next) !== JSON.stringify(identity.get())) identity.set(next);
  } catch (error) {
    if (!(error instanceof ApiError && error.status === 401)) throw error;
    identity.set(null);
  }
}

export async function signIn(user: string, password: string): Promise<void> {
  await http.POST('/v1/sessions', { body: { user, password, cookie: true } });
  await refreshIdentity();
}

/** Signs in with the code of a one-time login link. */
export async function redeem(code: string): Promise<void> {
  const headers = { 'Content-Type': 'application/json' };
  await send('/v1/sessions:redeem', { method: 'POST', headers, body: JSON.stringify({ code }) });
  await refreshIdentity();
}

export async function signOut(): Promise<void> {
  await http.DELETE('/v1/sessions/current');
  // Drafts may contain credentials.
  withStorage('sessionStorage', (storage) => storage.clear());
  hadSession.set(false);
  identity.set(null);
}

export interface Access {
  /** The user's name in this region. */
  user: string;
  /** The region whose node serves this page. */
  region: string;
  /** Whether the permission is held for the whole region, or in `project`. Another region's is `project@region`. */
  can: (permission: Permission, project?: string | null) => boolean;
  /** Whether the permission is held for the region or in any project. */
  canAnywhere: (permission: Permission) => boolean;
  /** Whether the user helps to run the region, as an operator, an auditor, a supplier or in finance. */
  isStaff: boolean;
}

/** What a role can allow in a project. Every role has `catalog`. */
const FOR_OWN_WORK: Permission[] = [
  'view',
  'submit',
  'cancel',
  'logs',
  'outputs',
  'cost',
  'secrets',
  'machines',
  'grant',
  'catalog',
];

function isStaff(regionWide: Permission[]): boolean {
  const readsAccounts = regionWide.includes('cost') && !regionWide.includes('submit');
  return readsAccounts || regionWide.some((permission) => !FOR_OWN_WORK.includes(permission));
}

/** Decides which controls to show. The node checks every request itself. */
export function useAccess(): Access {
  const me = identity.use();
  const region = me?.principal.split('@').at(-1) ?? '';
  const regionWide = me?.rights.region ?? [];
  const projects = new Map(Object.entries(me?.rights.projects ?? {}));
  return {
    user: me?.user ?? '',
    region,
    can: (permission, project) => {
      const [name = '', home = region] = project?.split('@') ?? [];
      if (home !== region) return regionWide.includes('guests') && regionWide.includes(permission);
      return regionWide.includes(permission) || (projects.get(name)?.includes(permission) ?? false);
    },
    canAnywhere: (permission) => [regionWide, ...projects.values()].some((held) => held.includes(permission)),
    isStaff: isStaff(regionWide),
  };
}
