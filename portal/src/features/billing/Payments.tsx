import { keepPreviousData } from '@tanstack/react-query';
import type { ReactNode } from 'react';
import { choices, useRegionNames } from '@/api/choices';
import { api, http, POLL, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { DataTable } from '@/ui/DataTable';
import { DialogButton } from '@/ui/Dialog';
import { enumeration } from '@/ui/enumeration';
import { SelectFilter } from '@/ui/filters';
import { Page, Panel } from '@/ui/Page';
import { actionsColumn, IN_ROW } from '@/ui/rowActions';
import { Notice } from '@/ui/states';
import { usePaging, useQueryParams } from '@/ui/url';
import { UrlTabs } from '@/ui/UrlTabs';
import { exact } from './currency';
import { Balances } from './Balances';
import { Netting } from './Netting';
import { RecordPayment } from './RecordPayment';
import { w } from './words';

const t = texts({
  title: ['Payments', '收付款'],
  about: [
    'Transfers between this region and others. One counts once its payee has confirmed it.',
    '本区域与其他区域之间的转账，经收款方确认后生效。',
  ],
  list: ['Payments', '收付款记录'],
  balances: ['Balances', '往来余额'],
  netting: ['Netting', '多边轧差'],
  day: ['Day', '转账日期'],
  confirm: ['Confirm', '确认到账'],
  confirmTitle: ['Confirm this payment?', '确认该款项已到账？'],
  confirmEffect: [
    (amount: string, payer: string) => `You state that ${amount} from ${payer} has arrived. This cannot be undone.`,
    (amount: string, payer: string) => `即确认已收到 ${payer} 支付的 ${amount}。此操作无法撤销。`,
  ],
  reject: ['Reject', '驳回'],
  rejectTitle: ['Reject this payment?', '驳回该款项？'],
  rejectEffect: [
    (amount: string, payer: string) =>
      `You state that ${amount} from ${payer} has not arrived. You can still confirm it later.`,
    (amount: string, payer: string) => `即声明未收到 ${payer} 支付的 ${amount}。之后仍可确认到账。`,
  ],
  empty: ['No payments yet', '暂无收付款记录'],
  emptyHint: ['Record a transfer here once the bank has made it.', '银行完成转账后，请在此登记。'],
  confirmed: ['The payment is confirmed', '已确认到账'],
  rejected: ['The payment is marked as not received', '已声明未收到该款项'],
});

const states = enumeration({
  claimed: ['Awaiting the payee', '待收款方确认', 'warning'],
  received: ['Received', '已到账', 'success'],
  rejected: ['Rejected', '已驳回', 'danger'],
});

type Payment = Schema['PaymentView'];

function decisions({ payer, reference, state, amount_micro, currency }: Payment): ReactNode {
  const [body, amount] = [{ payer, reference }, exact(amount_micro, currency)];
  return (
    <>
      {state !== 'received' && (
        <DialogButton
          label={t.confirm}
          title={t.confirmTitle}
          description={t.confirmEffect(amount, payer)}
          button={IN_ROW}
          done={t.confirmed}
          onSubmit={() => http.POST('/v1/payments:confirm', { body })}
        />
      )}
      {state === 'claimed' && (
        <DialogButton
          danger
          label={t.reject}
          title={t.rejectTitle}
          description={t.rejectEffect(amount, payer)}
          button={IN_ROW}
          done={t.rejected}
          onSubmit={() => http.POST('/v1/payments:reject', { body })}
        />
      )}
    </>
  );
}

function PaymentList(): ReactNode {
  const { can, region } = useAccess();
  const [{ partner, state }] = useQueryParams();
  const paging = usePaging();
  const partners = useRegionNames().filter((name) => name !== region);
  const query = { partner, state: states.parse(state), ...paging.query };
  const payments = api.useQuery(
    'get',
    '/v1/payments',
    { params: { query } },
    { placeholderData: keepPreviousData, ...POLL },
  );
  const undecided = payments.data?.items.some((row) => row.payee === region && row.state !== 'received') ?? false;
  return (
    <Panel flush>
      <div className="toolbar">
        <SelectFilter name="partner" label={w.otherRegion} options={choices(partners)} />
        <SelectFilter name="state" label={common.state} options={states.options()} />
      </div>
      <DataTable<Payment>
        label={t.list}
        query={payments}
        paging={paging}
        rowKey={(row) => `${row.payer} ${row.payee} ${row.reference}`}
        empty={partner || state ? <Notice title={w.noMatch} /> : <Notice title={t.empty}>{t.emptyHint}</Notice>}
        columns={[
          {
            title: w.reference,
            cell: ({ reference }) => (
              <span className="truncate" title={reference}>
                {reference}
              </span>
            ),
          },
          { title: common.state, cell: (row) => states.status(row.state) },
          { title: `${w.payer} → ${w.payee}`, cell: (row) => `${row.payer} → ${row.payee}` },
          { title: t.day, secondary: true, cell: (row) => new Date(row.paid_at).toLocaleDateString('sv-SE') },
          { title: w.amount, align: 'right', cell: (row) => exact(row.amount_micro, row.currency) },
          can('settle') && undecided && actionsColumn((row) => row.payee === region && decisions(row)),
        ]}
      />
    </Panel>
  );
}

export default function Payments(): ReactNode {
  const { can } = useAccess();
  return (
    <Page title={t.title} description={t.about} actions={can('settle') && <RecordPayment />}>
      <UrlTabs
        tabs={[
          { key: 'payments', label: t.list, children: <PaymentList /> },
          { key: 'balances', label: t.balances, children: <Balances /> },
          can('settle') && { key: 'netting', label: t.netting, children: <Netting /> },
        ]}
      />
    </Page>
  );
}
