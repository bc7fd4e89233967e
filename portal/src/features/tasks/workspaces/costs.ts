/** What a project's workspaces have cost, summed over all their starts as `causeway cost NAME` does. */

import { useQuery } from '@tanstack/react-query';
import dayjs from 'dayjs';
import { http, type Schema } from '@/api/client';
import { allPages } from '@/api/lists';
import { useAccess } from '@/api/session';

const REFRESH_MS = 30_000;

type Item = Schema['SpendingItem'];

/** A provider's month may end up to a day before or after that of the browser. */
function monthsSince(time: string): string[] {
  const last = dayjs().add(1, 'day');
  const months: string[] = [];
  for (let at = dayjs(time).subtract(1, 'day').startOf('month'); !at.isAfter(last); at = at.add(1, 'month'))
    months.push(at.format('YYYY-MM'));
  return months;
}

/** The project's spending since its oldest listed workspace was made. `undefined` while loading, or without permission. */
export function useSpending(project: string, workspaces: Schema['WorkspaceView'][]): Item[] | undefined {
  const [oldest] = workspaces.map(({ created_at }) => created_at).sort();
  const months = oldest ? monthsSince(oldest) : [];
  const ofMonth = (month: string): Promise<Item[]> =>
    allPages((page) => http.GET('/v1/costs', { params: { query: { ...page, project, month } } }));

  return useQuery({
    queryKey: ['workspace-costs', project, months],
    queryFn: async () => (await Promise.all(months.map(ofMonth))).flat(),
    enabled: useAccess().can('cost', project) && months.length > 0,
    refetchInterval: REFRESH_MS,
  }).data;
}

/** One total for each currency. */
export function totalsOf(items: Item[], kind: 'workspace' | 'volume', name: string): Schema['CostView'][] {
  const totals = new Map<string, Schema['CostView']>();
  for (const { cost } of items.filter((item) => item.kind === kind && item.name === name)) {
    const before = totals.get(cost.currency)?.amount_micro ?? 0;
    totals.set(cost.currency, { ...cost, amount_micro: before + cost.amount_micro });
  }
  return [...totals.values()];
}
