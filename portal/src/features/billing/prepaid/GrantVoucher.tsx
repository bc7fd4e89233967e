import { Form, Input } from 'antd';
import type { ReactNode } from 'react';
import { useCurrencies } from '@/api/choices';
import { http } from '@/api/client';
import { texts } from '@/i18n';
import { DialogButton } from '@/ui/Dialog';
import { required } from '@/ui/forms';
import { AmountField } from '../amounts';
import { CurrencyField } from '../CurrencyField';
import { w } from '../words';
import { HolderField, holderOf } from './holder';

const t = texts({
  grant: ['Grant a voucher', '发放算力券'],
  effect: [
    'It pays for later usage before money does, until it expires.',
    '到期之前，此后的用量将优先使用算力券支付。',
  ],
  number: ['Number', '券号'],
  badNumber: [
    'Use up to 64 letters, digits, dots, hyphens and underscores.',
    '最多 64 个字符，可使用字母、数字、点、连字符和下划线。',
  ],
  lastDay: ['Last day', '有效期至'],
  zone: ['In the billing time zone.', '按计费时区。'],
  granted: ['The voucher is granted', '算力券已发放'],
});

type Values = Record<'id' | 'holder' | 'issuer' | 'currency' | 'expires', string> & { amount: number };

function grant({ holder, amount, ...values }: Values): Promise<unknown> {
  return http.POST('/v1/vouchers', { body: { ...values, ...holderOf(holder), amount_micro: amount } });
}

export function GrantVoucher(): ReactNode {
  const [currency] = useCurrencies();
  return (
    <DialogButton
      label={t.grant}
      title={t.grant}
      description={t.effect}
      button={{ type: 'primary' }}
      initialValues={{ currency }}
      done={t.granted}
      onSubmit={grant}
    >
      <div className="fields">
        <Form.Item
          name="id"
          label={t.number}
          rules={[{ required: true, pattern: /^[\w.-]{1,64}$/, message: t.badNumber }]}
        >
          <Input autoComplete="off" />
        </Form.Item>
        <Form.Item name="issuer" label={w.issuer} rules={required()}>
          <Input />
        </Form.Item>
        <HolderField />
        <Form.Item name="expires" label={t.lastDay} extra={t.zone} rules={required()}>
          <Input type="date" />
        </Form.Item>
        <AmountField label={w.amount} />
        <CurrencyField />
      </div>
    </DialogButton>
  );
}
