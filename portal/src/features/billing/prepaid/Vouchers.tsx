/** Vouchers, and their use by issuer. */

import { DownloadOutlined } from '@ant-design/icons';
import { useQuery } from '@tanstack/react-query';
import { Button } from 'antd';
import type { ReactNode } from 'react';
import { http, POLL, type Schema } from '@/api/client';
import { allPages } from '@/api/lists';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { Rows, type Column } from '@/ui/DataTable';
import { DialogButton } from '@/ui/Dialog';
import { downloadCsv } from '@/ui/download';
import { enumeration } from '@/ui/enumeration';
import { dateTime, number } from '@/ui/format';
import { reached } from '@/ui/outcomes';
import { Panel } from '@/ui/Page';
import { actionsColumn, IN_ROW } from '@/ui/rowActions';
import { Loaded, Notice } from '@/ui/states';
import '../billing.css';
import { decimal, exact, rounded } from '../currency';
import { w } from '../words';
import { GrantVoucher } from './GrantVoucher';
import { holderColumn } from './holder';

const t = texts({
  title: ['Vouchers', '算力券'],
  voucher: ['Voucher', '算力券'],
  byIssuer: ['Use by issuer', '按发放机构汇总'],
  count: ['Vouchers', '张数'],
  amount: ['Value', '面额'],
  used: ['Used', '已使用'],
  left: ['Left', '剩余'],
  lapsed: ['Lapsed', '已失效'],
  expires: ['Expires', '到期时间'],
  revoke: ['Revoke', '作废'],
  revokeTitle: [(id: string) => `Revoke the voucher ${id}?`, (id: string) => `作废算力券 ${id}？`],
  revokeEffect: [
    'It ends now, and runs that depend on it may be stopped. What it has covered stays covered.',
    '算力券立即失效，依赖它的任务可能被停止。已抵扣的费用不受影响。',
  ],
  empty: ['No vouchers', '暂无算力券'],
  emptyHint: [
    'A voucher is credit that expires, funded by a named issuer.',
    '算力券是由指定机构出资、有有效期的额度。',
  ],
});

const states = enumeration({
  valid: ['Valid', '有效', 'success'],
  used_up: ['Used up', '已用完'],
  expired: ['Expired', '已过期'],
  revoked: ['Revoked', '已作废'],
});

const FIGURES = ['amount', 'used', 'left', 'lapsed'] as const;
const EXPORTED = ['issuer', 'id', 'seller', 'kind', 'holder', 'state', 'granted_at', 'expires_at', 'currency'] as const;

type Voucher = Schema['VoucherView'];
type Total = Schema['VoucherTotal'];

function figure(name: (typeof FIGURES)[number]): Column<Voucher | Total> {
  return {
    title: t[name],
    align: 'right',
    secondary: name !== 'left',
    cell: ({ currency, [`${name}_micro` as const]: micro }) => (
      <span title={exact(micro, currency)}>{rounded(micro, currency)}</span>
    ),
  };
}

function save(vouchers: Voucher[]): void {
  const rows = vouchers.map((voucher) => [
    ...EXPORTED.map((name) => voucher[name]),
    ...FIGURES.map((name) => decimal(voucher[`${name}_micro`], 6)),
  ]);
  downloadCsv('vouchers.csv', [[...EXPORTED, ...FIGURES], ...rows]);
}

function revoke({ id }: Voucher): ReactNode {
  return (
    <DialogButton
      danger
      label={t.revoke}
      title={t.revokeTitle(id)}
      description={t.revokeEffect}
      button={IN_ROW}
      done={reached(id, states.label)}
      onSubmit={() => http.POST('/v1/vouchers/{voucher}/revoke', { params: { path: { voucher: id } } })}
    />
  );
}

export function Vouchers(): ReactNode {
  const { can, region } = useAccess();
  const query = useQuery({
    queryKey: ['all', '/v1/vouchers'],
    queryFn: () => allPages((page) => http.GET('/v1/vouchers', { params: { query: page } })),
    ...POLL,
  });
  const { data: totals = [] } = useQuery({
    queryKey: ['all', '/v1/vouchers:totals'],
    queryFn: () => allPages((page) => http.GET('/v1/vouchers:totals', { params: { query: page } })),
    ...POLL,
  });
  const all = query.data ?? [];
  const actions = (
    <>
      <Button icon={<DownloadOutlined aria-hidden />} disabled={all.length === 0} onClick={() => save(all)}>
        {common.exportCsv}
      </Button>
      {can('settle') && <GrantVoucher />}
    </>
  );
  const named = (name: string, note: string): ReactNode => (
    <span className="two-lines voucher-name">
      <span>{name}</span>
      <small className="muted">{note}</small>
    </span>
  );
  return (
    <>
      <Panel flush title={t.title} actions={actions}>
        <Loaded query={query}>
          {(vouchers) => (
            <Rows<Voucher>
              label={t.title}
              rows={vouchers}
              rowKey={(row) => `${row.seller} ${row.id}`}
              empty={<Notice title={t.empty}>{t.emptyHint}</Notice>}
              columns={[
                { title: t.voucher, cell: (row) => named(row.id, row.issuer) },
                { ...holderColumn<Voucher>(region), secondary: true },
                { title: common.state, cell: (row) => states.status(row.state) },
                ...(['amount', 'used', 'left'] as const).map(figure),
                { title: t.expires, secondary: true, cell: (row) => dateTime(row.expires_at).slice(0, -3) },
                can('settle') &&
                  actionsColumn(
                    (row) => row.seller === region && ['valid', 'used_up'].includes(row.state) && revoke(row),
                  ),
              ]}
            />
          )}
        </Loaded>
      </Panel>
      {totals.length > 0 && (
        <Panel flush title={t.byIssuer}>
          <Rows<Total>
            label={t.byIssuer}
            rows={totals}
            rowKey={(row) => `${row.seller} ${row.currency} ${row.issuer}`}
            empty={null}
            columns={[
              { title: w.issuer, cell: (row) => named(row.issuer, row.seller) },
              { title: t.count, align: 'right', secondary: true, cell: (row) => number(row.vouchers) },
              ...FIGURES.map(figure),
            ]}
          />
        </Panel>
      )}
    </>
  );
}
