/** The roles, and who may grant them. */

import { useQuery, type UseQueryResult } from '@tanstack/react-query';
import { http, type Schema } from '@/api/client';
import { allPages } from '@/api/lists';
import type { Access } from '@/api/session';
import { IN_PROJECTS } from './permissions';

export type Role = Schema['RoleView'];

export function useRoles(): UseQueryResult<Role[]> {
  return useQuery({
    queryKey: ['all', '/v1/roles'],
    queryFn: () => allPages((query) => http.GET('/v1/roles', { params: { query } })),
  });
}

/** Nobody gives or takes a permission that they do not hold in the same place. */
export function mayGrant({ can }: Access, role: Role, project?: string | null): boolean {
  const given = role.permissions.filter((permission) => !project || IN_PROJECTS.includes(permission));
  return can('grant', project) && given.every((permission) => can(permission, project));
}
