/** Exports a month's charges with the columns of `causeway invoice export`. */

import { DownloadOutlined } from '@ant-design/icons';
import { Form, Radio, Select } from 'antd';
import type { ReactNode } from 'react';
import { choices, useRegionNames } from '@/api/choices';
import { http, type Schema } from '@/api/client';
import { allPages } from '@/api/lists';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { DialogButton } from '@/ui/Dialog';
import { downloadCsv, type Cell } from '@/ui/download';
import { decimal } from './currency';
import { monthAgo, monthOptions, timeIn } from './months';
import { sides, w } from './words';

const t = texts({
  export: ['Export charges', '导出费用明细'],
  about: [
    'One row for each run, and then rebates and tax. Rows without an invoice number can still change.',
    '每次运行一行，其后为返利和税费。尚无账单编号的行仍可能变动。',
  ],
  exported: ['The charges are exported', '费用明细已导出'],
});

type Charge = Schema['DetailedCharge'];

function millionths(micro: number | null | undefined, least = 6): Cell {
  return micro == null ? null : decimal(micro, least);
}

function billionths(nano: number): string {
  const digits = `${Math.abs(nano)}`.padStart(10, '0');
  return `${nano < 0 ? '-' : ''}${digits.slice(0, -9)}.${digits.slice(-9)}`;
}

const COLUMNS: Record<string, (charge: Charge) => Cell> = {
  period: (charge) => charge.period,
  invoice: (charge) => charge.invoice,
  kind: (charge) => charge.kind,
  provider: (charge) => charge.provider,
  buyer: (charge) => charge.buyer,
  project: ({ run }) => run?.project,
  receipt: ({ run }) => run?.receipt,
  pool: (charge) => charge.pool,
  class: (charge) => charge.class,
  from: (charge) => charge.from,
  until: (charge) => charge.until,
  billed_ms: ({ run }) => run?.billed_ms,
  free_ms: ({ run }) =>
    Object.entries(run?.free_ms ?? {})
      .map(([reason, ms]) => `${reason}=${ms}`)
      .join(' '),
  measure: ({ run }) => millionths(run?.measure_micro),
  measure_unit: ({ run }) => run?.measure_unit,
  amount: (charge) => millionths(charge.amount_micro),
  currency: (charge) => charge.currency,
  note: ({ run }) => run?.note,
  user: (charge) => charge.user,
  task: ({ run }) => run?.task,
  task_name: (charge) => charge.task_name,
  chip_model: (charge) => charge.chip_model,
  chips: ({ run }) => run && run.chip_milli / 1000,
  chip_hours: (charge) => millionths(charge.chip_hours_micro),
  list_amount: (charge) => millionths(charge.list_amount_micro),
  discount_percent: (charge) => millionths(charge.discount_percent_micro, 0),
  local_from: ({ time_zone, from }) => time_zone && timeIn(time_zone, from),
  local_until: ({ time_zone, until }) => time_zone && timeIn(time_zone, until),
  time_zone: (charge) => charge.time_zone,
  product: ({ pricing }) => pricing?.product,
  quantity: ({ pricing }) => pricing && billionths(pricing.quantity_nano),
  unit: ({ pricing }) => pricing?.unit,
  unit_price: ({ pricing }) => millionths(pricing?.unit_price_micro),
  credit: ({ pricing }) => millionths(pricing?.credit_micro),
  is_average_price: ({ pricing }) => pricing && `${pricing.is_average ?? false}`,
};

interface Selection {
  period: string;
  side: Schema['ReceiptSide'];
  partner?: string;
}

async function save(selection: Selection): Promise<void> {
  const charges = await allPages((page) => http.GET('/v1/charges', { params: { query: { ...selection, ...page } } }));
  const rows = charges.map((charge) => Object.values(COLUMNS).map((cell) => cell(charge)));
  downloadCsv(`${selection.side === 'provider' ? 'sales' : 'purchases'}-${selection.period}.csv`, [
    Object.keys(COLUMNS),
    ...rows,
  ]);
}

export function ExportCharges({ initial }: { initial?: Selection }): ReactNode {
  const { can } = useAccess();
  const regions = useRegionNames();
  return (
    <DialogButton<Selection, unknown>
      label={t.export}
      title={t.export}
      description={t.about}
      confirm={common.exportCsv}
      button={{ icon: <DownloadOutlined aria-hidden /> }}
      initialValues={initial ?? { period: monthAgo(0), side: 'buyer' }}
      done={t.exported}
      onSubmit={save}
    >
      <Form.Item name="side" label={w.side} hidden={!can('cost')}>
        <Radio.Group optionType="button" options={sides.options()} />
      </Form.Item>
      <div className="fields">
        <Form.Item name="period" label={w.month}>
          <Select options={monthOptions()} />
        </Form.Item>
        <Form.Item name="partner" label={w.otherRegion}>
          <Select allowClear showSearch placeholder={common.all} options={choices(regions)} />
        </Form.Item>
      </div>
    </DialogButton>
  );
}
