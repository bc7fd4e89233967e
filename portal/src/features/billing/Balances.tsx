/** What this region and the others owe each other. */

import { useQuery, type UseQueryResult } from '@tanstack/react-query';
import type { ReactNode } from 'react';
import { Link } from 'react-router';
import { http, POLL, type Schema } from '@/api/client';
import { allPages } from '@/api/lists';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { Rows, type Column } from '@/ui/DataTable';
import { MISSING } from '@/ui/format';
import { Panel, Stat } from '@/ui/Page';
import { actionsColumn } from '@/ui/rowActions';
import { Loaded, Notice } from '@/ui/states';
import { Status } from '@/ui/Status';
import { Totals } from './amounts';
import { exact, isPayable, rounded } from './currency';
import { RecordPayment } from './RecordPayment';

const t = texts({
  title: ['Balances with other regions', '与其他区域的往来余额'],
  about: [
    'Invoices in both directions are offset, and confirmed payments deducted.',
    '双方账单相互抵销，并已扣除确认到账的款项。',
  ],
  receivable: ['Receivable', '应收'],
  payable: ['Payable', '应付'],
  invoiced: ['Invoiced and unpaid', '已出账、未结清'],
  settled: ['Settled', '已结清'],
  carried: ['carried forward', '结转下期'],
  sold: ['Sold', '售出'],
  bought: ['Bought', '购入'],
  net: ['Balance', '余额'],
  overdue: ['Overdue', '已逾期'],
  claimed: ['Paid, unconfirmed', '已付待确认'],
  advance: ['Paid in advance', '预付款'],
  empty: ['No balances yet', '暂无往来余额'],
  emptyHint: [
    'A balance appears once a month with another region is invoiced.',
    '与其他区域的账期出账后，余额会显示在这里。',
  ],
});

type Balance = Schema['PartnerBalance'];

function useBalances(): UseQueryResult<Balance[]> {
  return useQuery({
    queryKey: ['partner-balances'],
    queryFn: () => allPages((query) => http.GET('/v1/partner-balances', { params: { query } })),
    ...POLL,
  });
}

export function BalanceStats(): ReactNode {
  const { data } = useQuery({
    queryKey: ['all', '/v1/partner-balances:totals'],
    queryFn: () => allPages((query) => http.GET('/v1/partner-balances:totals', { params: { query } })),
    ...POLL,
  });
  const owed = (field: 'receivable_micro' | 'payable_micro'): ReactNode =>
    data ? <Totals totals={data.map((row) => ({ currency: row.currency, amount_micro: row[field] }))} /> : MISSING;

  return (
    <>
      <Stat label={t.receivable} value={owed('receivable_micro')} note={t.invoiced} />
      <Stat label={t.payable} value={owed('payable_micro')} note={t.invoiced} />
    </>
  );
}

function standing({ currency, overdue_micro, due_micro = 0 }: Balance): ReactNode {
  if (!isPayable(due_micro, currency)) return <Status tone="success">{t.settled}</Status>;
  return <Status tone={overdue_micro ? 'danger' : 'accent'}>{due_micro > 0 ? t.receivable : t.payable}</Status>;
}

function net({ currency, due_micro = 0 }: Balance): ReactNode {
  const micro = Math.abs(due_micro);
  if (micro > 0 && !isPayable(micro, currency))
    return (
      <small className="muted">
        {exact(micro, currency)} <br />
        {t.carried}
      </small>
    );
  return <strong title={exact(micro, currency)}>{rounded(micro, currency)}</strong>;
}

/** Records the part of a balance that is not paid or claimed yet, rounded as the currency is. */
function Settle({ balance }: { balance: Balance }): ReactNode {
  const { partner, currency, unclaimed_micro: rest = 0 } = balance;
  if (rest === 0) return null;
  const micro = Math.abs(rest);
  return <RecordPayment debt={{ partner, currency, micro, direction: rest > 0 ? 'received' : 'sent' }} />;
}

export function Balances(): ReactNode {
  const { can } = useAccess();
  const figure = (title: string, micro: (row: Balance) => number): Column<Balance> => ({
    title,
    align: 'right',
    secondary: true,
    cell: (row) => (micro(row) ? rounded(micro(row), row.currency) : MISSING),
  });
  return (
    <Panel flush title={t.title} description={t.about}>
      <Loaded query={useBalances()}>
        {(balances) => (
          <Rows
            label={t.title}
            rows={balances}
            rowKey={(row) => `${row.partner} ${row.currency}`}
            empty={<Notice title={t.empty}>{t.emptyHint}</Notice>}
            columns={[
              {
                title: common.region,
                cell: ({ partner }) => (
                  <Link to={`/billing/invoices?partner=${encodeURIComponent(partner)}`}>{partner}</Link>
                ),
              },
              { title: common.state, cell: standing },
              { title: t.net, align: 'right', cell: net },
              figure(t.advance, (row) => Math.abs(row.advance_micro ?? 0)),
              figure(t.overdue, (row) => Math.abs(row.overdue_micro)),
              figure(t.claimed, (row) => Math.abs(row.claimed_micro)),
              figure(t.sold, (row) => row.sold_micro),
              figure(t.bought, (row) => row.bought_micro),
              can('settle') && actionsColumn<Balance>((row) => <Settle balance={row} />),
            ]}
          />
        )}
      </Loaded>
    </Panel>
  );
}
