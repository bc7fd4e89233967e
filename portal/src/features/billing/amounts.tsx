/** Shows and reads amounts of money, which the API gives in millionths. */

import type { ReactNode } from 'react';
import { money } from '@/ui/format';
import './billing.css';
import { NumberField } from '@/ui/NumberField';
import { exact, figure, round, unitMicro } from './currency';

function headline(micro: number, currency: string): string {
  const whole = round(micro, currency);
  return micro > 0 && whole === 0 ? `< ${figure(unitMicro(currency), currency)}` : figure(whole, currency);
}

interface Amount {
  currency: string;
  amount_micro: number;
}

/** Shows one total for each currency. */
export function Totals({ totals }: { totals: Amount[] }): ReactNode {
  const shown = totals.filter(({ amount_micro }) => amount_micro !== 0);
  if (shown.length === 0) return money(0, null);

  shown.sort((a, b) => a.currency.localeCompare(b.currency));
  return (
    <span className="amounts">
      {shown.map(({ currency, amount_micro }) => (
        <span key={currency} title={exact(amount_micro, currency)}>
          {headline(amount_micro, currency)} <small>{currency}</small>
        </span>
      ))}
    </span>
  );
}

interface AmountFieldProps {
  label: string;
  currency?: string;
  extra?: string;
  /** Allows a negative amount. */
  signed?: boolean;
}

/** The form field `amount`, in millionths. */
export function AmountField({ currency, signed, ...item }: AmountFieldProps): ReactNode {
  return <NumberField {...item} name="amount" required scale={6} min={signed ? -Infinity : 0} suffix={currency} />;
}
