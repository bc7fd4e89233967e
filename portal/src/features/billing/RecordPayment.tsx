import { Form, Input, Radio, Select } from 'antd';
import dayjs from 'dayjs';
import type { ReactNode } from 'react';
import { choices, useRegionNames } from '@/api/choices';
import { http, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { DialogButton } from '@/ui/Dialog';
import { enumeration } from '@/ui/enumeration';
import { required } from '@/ui/forms';
import { IN_ROW } from '@/ui/rowActions';
import { AmountField } from './amounts';
import { CurrencyField } from './CurrencyField';
import { w } from './words';

const t = texts({
  record: ['Record payment', '登记款项'],
  about: [
    'Money moves through your bank. Record here a transfer that has taken place.',
    '资金通过银行划转，此处仅登记已完成的转账。',
  ],
  sent: ['It counts once the other region has confirmed it.', '对方区域确认到账后生效。'],
  received: [
    'It counts at once, and only a payment in the opposite direction undoes it.',
    '立即生效，且只能通过反向付款冲销。',
  ],
  referenceHint: [
    'A transfer that both regions record under one reference counts once.',
    '双方以同一流水号登记的转账只计一次。',
  ],
  currencyHint: ['Needed if there are several.', '涉及多个币种时必填。'],
  done: ['The payment is recorded', '款项已登记'],
});

const directions = enumeration({ sent: ['We paid', '我方付款'], received: ['We were paid', '我方收款'] });

interface Values {
  direction: Schema['PaymentDirection'];
  partner: string;
  amount: number;
  currency?: string;
  reference: string;
  paid_on: string;
}

function Fields(): ReactNode {
  const { region } = useAccess();
  const partners = useRegionNames().filter((name) => name !== region);
  const direction = Form.useWatch<Values['direction']>('direction');
  return (
    <>
      <Form.Item name="direction" label={w.side} extra={direction === 'received' ? t.received : t.sent}>
        <Radio.Group optionType="button" options={directions.options()} />
      </Form.Item>
      <div className="fields">
        <Form.Item name="partner" label={w.otherRegion} rules={required()}>
          <Select showSearch options={choices(partners)} />
        </Form.Item>
        <Form.Item name="paid_on" label={w.day} rules={required()}>
          <Input type="date" />
        </Form.Item>
        <AmountField label={w.amount} />
        <CurrencyField optional={t.currencyHint} />
      </div>
      <Form.Item name="reference" label={w.reference} extra={t.referenceHint} rules={required()}>
        <Input maxLength={128} autoComplete="off" />
      </Form.Item>
    </>
  );
}

/** With `debt`, the button is for a table's row and fills in the form. */
export function RecordPayment({
  debt,
}: {
  debt?: Pick<Values, 'partner' | 'currency' | 'direction'> & { micro: number };
}): ReactNode {
  const record = ({ amount, currency, reference, ...values }: Values): Promise<unknown> =>
    http.POST('/v1/payments', {
      body: {
        ...values,
        amount_micro: amount,
        currency: currency || undefined,
        reference: reference.trim(),
      },
    });
  return (
    <DialogButton<Values, unknown>
      label={t.record}
      title={t.record}
      description={t.about}
      done={t.done}
      button={debt ? IN_ROW : { type: 'primary' }}
      initialValues={{
        direction: 'sent',
        paid_on: dayjs().format('YYYY-MM-DD'),
        ...debt,
        amount: debt?.micro,
      }}
      onSubmit={record}
    >
      <Fields />
    </DialogButton>
  );
}
