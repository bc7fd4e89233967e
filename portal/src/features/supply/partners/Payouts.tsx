/** The transfers from a sponsor to its partner. */

import { useQuery } from '@tanstack/react-query';
import { Checkbox, Form, Input } from 'antd';
import type { ReactNode } from 'react';
import { http, type Schema } from '@/api/client';
import { allPages } from '@/api/lists';
import { useAccess } from '@/api/session';
import { AmountField } from '@/features/billing/amounts';
import { exact, round } from '@/features/billing/currency';
import { CurrencyField } from '@/features/billing/CurrencyField';
import { w } from '@/features/billing/words';
import { texts } from '@/i18n';
import { Rows } from '@/ui/DataTable';
import { DialogButton } from '@/ui/Dialog';
import { required } from '@/ui/forms';
import { Panel } from '@/ui/Page';
import { Loaded, Notice } from '@/ui/states';

const t = texts({
  title: ['Payouts', '结算付款'],
  record: ['Record payout', '登记付款'],
  effect: [
    'Record a transfer that your bank has made. A reference counts once, and a negative amount undoes a payout.',
    '登记银行已完成的转账。同一流水号只计一次，填写负数可冲销付款。',
  ],
  today: ['Today, if empty.', '留空表示今天。'],
  advance: ['It is an advance, and may exceed the balance', '属于预付款，可以超过应付余额'],
  by: ['Recorded by', '登记人'],
  none: ['No payouts yet', '暂无付款记录'],
  recorded: ['The payout is recorded', '付款已登记'],
});

interface Values {
  amount: number;
  currency: string;
  reference: string;
  paid_on?: string;
  advance?: boolean;
}

/** The form opens with the balance of `owed`. */
export function Payouts({ partner, owed }: { partner: string; owed?: Schema['PartnerAccount'] }): ReactNode {
  const { can } = useAccess();
  const path = { partner };
  const payouts = useQuery({
    queryKey: ['payouts', partner],
    queryFn: () => allPages((query) => http.GET('/v1/partners/{partner}/payouts', { params: { path, query } })),
  });
  const save = ({ amount, paid_on, ...values }: Values): Promise<unknown> =>
    http.POST('/v1/partners/{partner}/payouts', {
      params: { path },
      body: { ...values, amount_micro: amount, paid_on: paid_on || undefined },
    });
  const record = can('settle') && (
    <DialogButton
      label={t.record}
      title={t.record}
      description={t.effect}
      initialValues={owed && { currency: owed.currency, amount: round(owed.balance_micro, owed.currency) }}
      done={t.recorded}
      onSubmit={save}
    >
      <div className="fields">
        <AmountField label={w.amount} signed />
        <CurrencyField />
        <Form.Item name="reference" label={w.reference} rules={required()}>
          <Input maxLength={128} autoComplete="off" />
        </Form.Item>
        <Form.Item name="paid_on" label={w.day} extra={t.today}>
          <Input type="date" />
        </Form.Item>
      </div>
      <Form.Item name="advance" valuePropName="checked">
        <Checkbox>{t.advance}</Checkbox>
      </Form.Item>
    </DialogButton>
  );
  return (
    <Panel flush title={t.title} actions={record}>
      <Loaded query={payouts}>
        {(rows) => (
          <Rows
            label={t.title}
            rows={rows.toReversed()}
            rowKey={({ reference }) => reference}
            empty={<Notice title={t.none} />}
            columns={[
              { title: w.day, cell: (row) => row.paid_on },
              {
                title: w.reference,
                cell: ({ reference }) => (
                  <span className="truncate" title={reference}>
                    {reference}
                  </span>
                ),
              },
              { title: t.by, secondary: true, cell: (row) => row.recorded_by },
              { title: w.amount, align: 'right', cell: (row) => exact(row.amount_micro, row.currency) },
            ]}
          />
        )}
      </Loaded>
    </Panel>
  );
}
