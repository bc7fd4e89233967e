/** Exact amounts of money, which the API gives in millionths. */

import { Form, Input } from 'antd';
import type { ReactNode } from 'react';
import { texts } from '@/i18n';
import { money } from '@/ui/format';
import './billing.css';

const t = texts({
  invalid: ['Enter an amount such as 1250.50, with at most 6 decimals.', '请输入金额，例如 1250.50，最多 6 位小数。'],
  tooLarge: ['This amount is too large.', '金额过大。'],
});

/** A smaller remainder is carried forward. */
export const PAYABLE_MICRO_MIN = 10_000;

/** Reads `1,250.50` as millionths. Text that is not an amount gives `NaN`. */
export function parseMicro(text: string): number {
  const plain = text.normalize('NFKC').trim().replace('。', '.');
  const [, whole, fraction = ''] = /^(\d+|[1-9]\d{0,2}(?:,\d{3})+|(?=\.\d))(?:\.(\d{0,6}))?$/.exec(plain) ?? [];
  return whole === undefined ? NaN : Number(whole.replaceAll(',', '') + fraction.padEnd(6, '0'));
}

/** Without rounding or grouping, as in `1250.50`. */
export function decimal(micro: number): string {
  const digits = `${Math.abs(micro)}`.padStart(7, '0');
  return `${micro < 0 ? '-' : ''}${digits.slice(0, -6)}.${digits.slice(-6).replace(/0{1,4}$/, '')}`;
}

/** Like `money` but without rounding, for figures that are signed or must add up. */
export function exact(micro: number, currency: string): string {
  // Two decimals or all six, so that a column lines up.
  const amount = decimal(micro)
    .replace(/\.\d{3,}/, (decimals) => decimals.padEnd(7, '0'))
    .replace(/\d(?=(\d{3})+\.)/g, '$&,');
  return currency === 'XXX' ? amount : `${amount} ${currency}`;
}

function rounded(micro: number): string {
  if (micro > 0 && micro < PAYABLE_MICRO_MIN) return `< ${money(PAYABLE_MICRO_MIN, null)}`;
  return money(Math.round(micro / PAYABLE_MICRO_MIN) * PAYABLE_MICRO_MIN, null);
}

/** One total for each currency, since currencies are never added. */
export function Totals({ amounts }: { amounts: [currency: string, micro: number][] }): ReactNode {
  const totals = new Map<string, number>();
  for (const [currency, micro] of amounts) if (micro) totals.set(currency, (totals.get(currency) ?? 0) + micro);
  if (totals.size === 0) return money(0, null);
  return (
    <span className="amounts">
      {[...totals].sort().map(([currency, micro]) => (
        <span key={currency} title={exact(micro, currency)}>
          {rounded(micro)} <small>{currency}</small>
        </span>
      ))}
    </span>
  );
}

function check(_rule: unknown, text?: string): Promise<void> {
  const micro = parseMicro(text ?? '');
  if (Number.isSafeInteger(micro)) return Promise.resolve();
  return Promise.reject(new Error(Number.isNaN(micro) ? t.invalid : t.tooLarge));
}

/** The form field `amount`. Its value is text for `parseMicro`. */
export function AmountField({ label, currency }: { label: string; currency?: string }): ReactNode {
  return (
    <Form.Item name="amount" label={label} required rules={[{ validator: check }]}>
      <Input inputMode="decimal" autoComplete="off" suffix={currency} />
    </Form.Item>
  );
}
