/** An invoice's items and sums, with the figures of the printed page. */

import type { ReactNode } from 'react';
import type { Schema } from '@/api/client';
import { labels, texts } from '@/i18n';
import { Rows } from '@/ui/DataTable';
import { MISSING, number } from '@/ui/format';
import './billing.css';
import { decimal, figure, round } from './currency';
import { Sums } from './Lines';
import { w } from './words';

const t = texts({
  item: ['Item', '项目'],
  runs: ['Runs', '运行次数'],
  quantity: ['Quantity', '数量'],
  price: ['Unit price', '单价'],
  discount: ['Discount', '优惠'],
  credit: ['Credit', '减免'],
  correction: ['Correction of a closed month', '已结账期更正'],
  adjustment: ['Adjustment to the statement', '对账差额调整'],
  prices: [
    'Unit prices exclude tax, and include the cores and memory leased with the unit.',
    '单价不含税，包含随同租用的 CPU 核与内存。',
  ],
  average: [
    '* An average over several rates, further charges or corrected amounts.',
    '* 平均单价：涉及多个费率、其他费用或经更正的金额。',
  ],
  discountsUnknown: [
    'The provider has not reported its discounts, so a unit price may already include one.',
    '服务方尚未提供优惠信息，单价可能已扣除优惠。',
  ],
});

const unitName = labels({
  chip_hour: ['chip-hours', '卡时'],
  core_hour: ['core-hours', '核时'],
  hour: ['hours', '小时'],
  gib_hour: ['GiB-hours', 'GiB·小时'],
  gib: ['GiB', 'GiB'],
  fee: ['fees', '笔'],
});

const productName = labels({
  compute: ['Compute', '计算'],
  spot: ['Spot compute', '抢占式计算'],
  service: ['Service', '服务'],
  workspace: ['Workspace', '工作空间'],
  booking: ['Booking', '预订'],
  booked_run: ['Runs on a booking', '预订上的运行'],
  cancellation_fee: ['Cancellation fee', '取消费用'],
  machine: ['Machine', '主机'],
  reservation: ['Reservation', '预留'],
  storage: ['Storage', '存储'],
  egress: ['Egress', '出网流量'],
});

type Item = Schema['InvoiceItem'];

function quantity({ unit, quantity_micro }: Item): string {
  return unit && quantity_micro ? `${number(quantity_micro / 1e6, 6)} ${unitName(unit)}` : MISSING;
}

function discount({ discount_percent_micro: micro }: Item): string {
  return micro ? `${decimal(micro, 0)}%` : MISSING;
}

export function InvoiceItems({ label, invoice }: { label: string; invoice: Schema['DetailedInvoice'] }): ReactNode {
  const { detail, currency, state } = invoice;
  const price = ({ unit_price_micro: micro, is_average }: Item): string =>
    micro == null ? MISSING : `${is_average ? '* ' : ''}${figure(micro, currency)}`;
  const name = (item: Item): ReactNode => (
    <span className="two-lines">
      {item.kind !== 'usage' && <span>{t[item.kind]}</span>}
      {item.kind === 'usage' && item.product && <span>{productName(item.product)}</span>}
      {item.chip_name && <span>{item.chip_name}</span>}
      {item.pool && <small className="muted">{[item.pool, item.class].filter(Boolean).join(' / ')}</small>}
      {item.unit_price_micro != null && (
        <small className="phone-only">
          {quantity(item)} × {price(item)} {item.discount_percent_micro > 0 && `− ${discount(item)}`}
        </small>
      )}
    </span>
  );
  return (
    <>
      <Rows
        label={label}
        rows={detail.items.map((item, index) => ({ ...item, index }))}
        rowKey={({ index }) => index}
        empty={null}
        columns={[
          { title: t.item, wrap: true, cell: name },
          { title: t.runs, align: 'right', secondary: true, cell: ({ runs }) => number(runs || null) },
          { title: t.quantity, align: 'right', secondary: true, cell: quantity },
          { title: t.price, align: 'right', secondary: true, cell: price },
          { title: t.discount, align: 'right', secondary: true, cell: discount },
          detail.items.some((item) => item.credit_micro) && {
            title: t.credit,
            align: 'right',
            secondary: true,
            cell: ({ credit_micro }) => (credit_micro ? figure(credit_micro, currency) : MISSING),
          },
          { title: w.amount, align: 'right', cell: (item) => figure(item.amount_micro, currency) },
        ]}
      />
      <Sums
        total={{ ...detail, currency, usage_micro: detail.subtotal_micro }}
        taxPpm={invoice.terms.tax_ppm}
        rounding={detail.rounding_micro}
        outstanding={state === 'open' || state === 'overdue' ? round(invoice.outstanding_micro, currency) : undefined}
      />
      <small className="muted footnotes">
        <span>{t.prices}</span>
        {detail.items.some((item) => item.is_average) && <span>{t.average}</span>}
        {!detail.discounts_known && <span>{t.discountsUnknown}</span>}
      </small>
    </>
  );
}
