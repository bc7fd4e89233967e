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

/** One total for each currency, since currencies are never added. */
export function Totals({ amounts }: { amounts: [currency: string, micro: number][] }): ReactNode {
  const totals = new Map<string, number>();
  for (const [currency, micro] of amounts) if (micro) totals.set(currency, (totals.get(currency) ?? 0) + micro);
  if (totals.size === 0) return money(0, null);
  return (
    <span className="amounts">
      {[...totals].sort().map(([currency, micro]) => (
        <span key={currency} title={exact(micro, currency)}>
          {headline(micro, currency)} <small>{currency}</small>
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
