/** The values that filters and forms offer. */

import { useQuery } from '@tanstack/react-query';
import { http, POLL, type Schema } from '@/api/client';
import { allPages } from '@/api/lists';
import { useAccess, type Permission } from '@/api/session';
import type { Query } from '@/ui/states';

/** The projects in which the user has a permission. */
export function useProjects(permission: Permission): Query<string[]> {
  const { can } = useAccess();
  return useQuery({
    queryKey: ['all', '/v1/projects'],
    queryFn: () => allPages((query) => http.GET('/v1/projects', { params: { query } })),
    select: (projects) => projects.map(({ name }) => name).filter((name) => can(permission, name)),
  });
}

export function useMembers(): Query<Schema['MemberView'][]> {
  return useQuery({
    queryKey: ['all', '/v1/members'],
    queryFn: () => allPages((query) => http.GET('/v1/members', { params: { query } })),
    ...POLL,
  });
}

export function useRegions(): string[] {
  const members = useMembers().data ?? [];
  return [...new Set(members.filter(({ state }) => state !== 'waiting').map(({ region }) => region))].sort();
}
