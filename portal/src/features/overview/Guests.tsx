/** What other regions run here, and what this region earns from them. */

import { useQuery } from '@tanstack/react-query';
import type { ReactNode } from 'react';
import { Link } from 'react-router';
import { http, POLL, type Schema } from '@/api/client';
import { allPages } from '@/api/lists';
import { useAccess } from '@/api/session';
import { rounded } from '@/features/billing/currency';
import { texts } from '@/i18n';
import { milli, MISSING } from '@/ui/format';
import { Facts, Panel } from '@/ui/Page';

const t = texts({
  title: ['Guests and earnings', '外部任务与收入'],
  all: ['All guests', '全部外部任务'],
  income: ['Income', '收入明细'],
  runs: ['Runs now', '当前运行数'],
  chips: ['Chips in use', '在用加速卡'],
  earned: ['Confirmed in 31 days', '最近 31 天已确认的收入'],
});

const SHOWN_MAX = 6;

function useGuests(): Schema['GuestView'][] {
  const query = useQuery({
    queryKey: ['all', '/v1/guests'],
    queryFn: () => allPages((page) => http.GET('/v1/guests', { params: { query: page } })),
    enabled: useAccess().can('inspect'),
    ...POLL,
  });
  return query.data ?? [];
}

function useIncome(): Schema['CostRow'][] {
  const { can, region } = useAccess();
  const selection = { side: 'provider', interval: 'day', by: 'buyer', total: true } as const;
  const query = useQuery({
    queryKey: ['income'],
    queryFn: () => allPages((page) => http.GET('/v1/reports/cost', { params: { query: { ...selection, ...page } } })),
    enabled: can('cost'),
    refetchInterval: 30_000,
  });
  return query.data?.filter((row) => row.amount_micro !== 0 && row.group.buyer !== region) ?? [];
}

/** Shows nothing in a region that has no guests and no income. */
export function Guests(): ReactNode {
  const { can } = useAccess();
  const guests = useGuests();
  const income = useIncome();
  const buyers = new Set([...guests.map(({ origin }) => origin), ...income.map(({ group }) => group.buyer ?? '')]);
  if (buyers.size === 0) return null;

  const links = (
    <>
      {can('inspect') && <Link to="/admin/maintenance">{t.all}</Link>}
      {can('cost') && <Link to="/billing?side=provider">{t.income}</Link>}
    </>
  );
  return (
    <Panel title={t.title} actions={links} flush>
      {[...buyers].slice(0, SHOWN_MAX).map((buyer) => {
        const runs = guests.filter(({ origin }) => origin === buyer);
        const chips = runs.reduce((sum, { quantity }) => sum + quantity.chip_milli, 0);
        const amounts = income.filter(({ group }) => group.buyer === buyer);
        const earned = amounts.map(({ amount_micro, currency }) => rounded(amount_micro, currency)).join(', ');
        return (
          <div key={buyer} className="own-project">
            <strong>{buyer}</strong>
            <Facts
              items={[
                [t.runs, can('inspect') && runs.length],
                [t.chips, can('inspect') && milli(chips)],
                [t.earned, can('cost') && (earned || MISSING)],
              ]}
            />
          </div>
        );
      })}
    </Panel>
  );
}
