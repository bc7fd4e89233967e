/** The values that filters and forms offer. */

import { useQuery } from '@tanstack/react-query';
import { api, http, POLL, type Schema } from '@/api/client';
import { allPages } from '@/api/lists';
import { useAccess, type Permission } from '@/api/session';
import type { Query } from '@/ui/states';
import { isDeferred, type Task } from './task';

/** The projects that the user can see, or those in which they have a permission. */
export function useProjects(permission?: Permission): Query<string[]> {
  const { can } = useAccess();
  return useQuery({
    queryKey: ['all', '/v1/projects'],
    queryFn: () => allPages((query) => http.GET('/v1/projects', { params: { query } })),
    select: (projects) => projects.map(({ name }) => name).filter((name) => !permission || can(permission, name)),
  });
}

export function useMembers(): Query<Schema['MemberView'][]> {
  return useQuery({
    queryKey: ['all', '/v1/members'],
    queryFn: () => allPages((query) => http.GET('/v1/members', { params: { query } })),
    ...POLL,
  });
}

/** Stays without data for a task that can have none, and for a user who may not read them. */
export function useCheckpoints(task: Task): Query<Schema['TaskCheckpointList']> {
  const enabled = useAccess().can('outputs', task.project) && !isDeferred(task);
  const options = { enabled, ...(task.state === 'running' && POLL) };
  return api.useQuery('get', '/v1/tasks/{id}/checkpoints', { params: { path: { id: task.id } } }, options);
}

export function useRegions(): string[] {
  const members = useMembers().data ?? [];
  return [...new Set(members.filter(({ state }) => state !== 'waiting').map(({ region }) => region))].sort();
}
