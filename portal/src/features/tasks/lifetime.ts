/** What services, workspaces and volumes have cost over their whole life. */

import { api, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';

const REFRESH_MS = 30_000;

type Id = string | null | undefined;

/** An object's total in each currency. Empty while loading, or without permission. */
export type CostOf = (id: Id) => Schema['CostView'][];

export function useLifetimeCosts(project: string, ids: Id[]): CostOf {
  const id = ids.filter(Boolean).join(',');
  const query = { project, id, month: 'all', group_by: 'object', limit: 1000 } as const;
  const options = { enabled: useAccess().can('cost', project) && id !== '', refetchInterval: REFRESH_MS };
  const items = api.useQuery('get', '/v1/costs', { params: { query } }, options).data?.items ?? [];

  return (wanted) => items.filter((item) => item.id === wanted).map(({ cost }) => cost);
}
