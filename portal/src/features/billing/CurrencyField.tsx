import { AutoComplete, Form } from 'antd';
import type { ReactNode } from 'react';
import { choices, useCurrencies } from '@/api/choices';
import { texts } from '@/i18n';
import { w } from './words';

const t = texts({ invalid: ['Enter a code of three letters, such as CNY.', '请输入三位字母的币种代码，例如 CNY。'] });

/** The form field `currency`. `optional` explains when it may stay empty. */
export function CurrencyField({ optional }: { optional?: string }): ReactNode {
  return (
    <Form.Item
      name="currency"
      label={w.currency}
      extra={optional}
      normalize={(text?: string) => text?.trim().toUpperCase()}
      rules={[{ required: !optional, pattern: /^[A-Z]{3}$/, message: t.invalid }]}
    >
      <AutoComplete options={choices(useCurrencies())} />
    </Form.Item>
  );
}
