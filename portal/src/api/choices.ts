/** Names that filters and forms offer. A list is empty while it loads, and for a user who may not read it. */

import { useQuery } from '@tanstack/react-query';
import { http } from './client';
import { allPages } from './lists';
import { useAccess } from './session';

export interface Choice {
  value: string;
  label: string;
}

export function choices(values: readonly string[], label = (value: string) => value): Choice[] {
  return [...new Set(values)].map((value) => ({ value, label: label(value) }));
}

function useNames(list: string, enabled: boolean, read: () => Promise<string[]>): string[] {
  return useQuery({ queryKey: ['names', list], queryFn: read, enabled, staleTime: 30_000 }).data ?? [];
}

function names(items: { name: string }[]): string[] {
  return items.map(({ name }) => name);
}

export function useProjectNames(): string[] {
  return useNames('projects', true, () =>
    allPages((query) => http.GET('/v1/projects', { params: { query } })).then(names),
  );
}

export function useUserNames(): string[] {
  return useNames('users', useAccess().can('directory'), () =>
    allPages((query) => http.GET('/v1/users', { params: { query } })).then(names),
  );
}

export function useGroupNames(): string[] {
  return useNames('groups', useAccess().can('directory'), () =>
    allPages((query) => http.GET('/v1/groups', { params: { query } })).then(names),
  );
}

/** The regions that are or were members, including this one. */
export function useRegionNames(): string[] {
  return useNames('regions', useAccess().can('catalog'), async () => {
    const members = await allPages((query) => http.GET('/v1/members', { params: { query } }));
    return members.filter(({ state }) => state !== 'waiting').map(({ region }) => region);
  });
}

/** The currencies of all regions' pools. A pool without a price has none. */
export function useCurrencies(): string[] {
  return useNames('currencies', useAccess().can('catalog'), async () => {
    const pools = await allPages((query) => http.GET('/v1/pools', { params: { query } }));
    return [...new Set(pools.map(({ currency }) => currency))].filter((currency) => currency && currency !== 'XXX');
  });
}
