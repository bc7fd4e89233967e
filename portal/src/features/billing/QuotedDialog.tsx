/**
 * The confirmation of everything that starts paid work. It shows the node's quote for the form's current values, and
 * starts exactly that request. If the price has risen meanwhile, nothing starts, and the new quote is shown.
 */

import { hashKey, skipToken, useQuery } from '@tanstack/react-query';
import { Button, Form, type ButtonProps } from 'antd';
import { useEffect, useId, useState, type ReactNode } from 'react';
import type { Schema } from '@/api/client';
import { ApiError, Refusal } from '@/api/error';
import { texts } from '@/i18n';
import { Dialog, type DialogProps, type Success } from '@/ui/Dialog';
import { money } from '@/ui/format';
import { Facts } from '@/ui/Page';
import { costsInWords, Price } from './Estimate';

const t = texts({
  asking: ['Asking for the price…', '正在询价…'],
  again: ['Ask again', '重新询价'],
  checkPrice: ['Check the price, and then confirm again.', '请先核对价格，然后再次确认。'],
  offer: ['Offer', '报价方'],
  hourly: ['Price per hour', '每小时价格'],
  each: [(price: string) => `${price} each`, (price: string) => `每个 ${price}`],
  free: ['Free of charge', '免费'],
  expected: ['Expected', '预计费用'],
  noOffer: ['No region has room for it now.', '目前没有区域有空闲容量。'],
});

/** A quote asks every region, so it waits for a pause in typing. */
const TYPING_MS = 400;

export type Quote = Schema['QuoteView'];

/** A request that has been quoted. */
export interface Quoted<Result> {
  /** What the user agrees to. */
  terms: ReactNode;
  /** Absent if the node would refuse the request. */
  start?: () => Promise<Result>;
  /** Replaces the verb on the confirming button. */
  confirm?: string;
}

/** Where it would start now, and at what rate. */
export function Offer({ quote: { offer, count, costs, expected = [] } }: { quote: Quote }): ReactNode {
  if (!offer) return costs.length > 0 && <span className="muted">{t.noOffer}</span>;

  const rate = money(offer.hour_micro, offer.currency);
  return (
    <Facts
      items={[
        [t.offer, `${offer.region} / ${offer.pool}`],
        [t.hourly, offer.hour_micro === 0 ? t.free : count > 1 ? t.each(rate) : rate],
        [t.expected, expected.length > 0 && costsInWords(expected), 'line'],
      ]}
    />
  );
}

/** Binds a request to its quote. `send` gets the query that holds it to the price. */
export function quoted<Result>(
  quote: Quote,
  send: (query: { quote: string }) => Promise<Result>,
  details: ReactNode = <Offer quote={quote} />,
): Quoted<Result> {
  const terms = (
    <>
      <Price estimate={quote} />
      {details}
    </>
  );
  return { terms, start: () => send({ quote: quote.id }) };
}

type Entry<Values> = { state: 'typing' | 'invalid' } | { state: 'valid'; values: Values };

/** Reports the surrounding form's values once they have stopped changing. */
function Watch<Values>({ onChange }: { onChange: (entry: Entry<Values>) => void }): ReactNode {
  const form = Form.useFormInstance<Values>();
  const typed = hashKey([Form.useWatch<unknown>([]) ?? {}]);

  useEffect(() => {
    let isCurrent = true;
    const validate = async (): Promise<void> => {
      const values = await form.validateFields({ validateOnly: true }).catch(() => undefined);
      if (isCurrent) onChange(values === undefined ? { state: 'invalid' } : { state: 'valid', values });
    };

    onChange({ state: 'typing' });
    const timer = setTimeout(() => void validate(), TYPING_MS);
    return () => {
      isCurrent = false;
      clearTimeout(timer);
    };
  }, [form, typed, onChange]);
  return null;
}

function isOutdated(error: unknown): boolean {
  return error instanceof ApiError && ['plan_changed', 'offer_expired'].includes(error.problem.reason ?? '');
}

interface QuotedProps<Values, Result> extends Omit<DialogProps<Values, Result>, 'onSubmit' | 'disabled' | 'error'> {
  /** Gets the quote for values that pass the form's rules. */
  ask: (values: Values) => Promise<Quoted<Result>>;
}

/** Open for as long as it is rendered. */
export function QuotedDialog<Values, Result>({
  ask,
  children,
  ...dialog
}: QuotedProps<Values, Result> & Success<Result> & { onClose: () => void }): ReactNode {
  const id = useId();
  const [entry, setEntry] = useState<Entry<Values>>({ state: 'typing' });
  const [round, setRound] = useState(0);
  const askAgain = (): void => setRound((before) => before + 1);

  const { data, error } = useQuery({
    queryKey: ['quote', id, entry, round],
    queryFn: entry.state === 'valid' ? () => ask(entry.values) : skipToken,
    // A refresh must not change the price under the user's pointer.
    staleTime: 'static',
    gcTime: 0,
    structuralSharing: false,
  });

  const start = async (values: Values): Promise<Result> => {
    const isQuoted = entry.state === 'valid' && hashKey([entry.values]) === hashKey([values]);
    if (!isQuoted || !data?.start) throw new Refusal(t.checkPrice);

    try {
      return await data.start();
    } catch (refusal) {
      if (isOutdated(refusal)) askAgain();
      throw refusal;
    }
  };

  // With invalid values the button stays active, so that the fields report their errors.
  const isInvalid = entry.state === 'invalid';
  const isStuck = Boolean(error) || (data !== undefined && !data.start);
  return (
    <Dialog
      {...dialog}
      confirm={data?.confirm ?? dialog.confirm}
      disabled={!isInvalid && !data?.start}
      error={error}
      onSubmit={start}
    >
      {children}
      <Watch onChange={setEntry} />
      <div className="stack" aria-live="polite">
        {!isInvalid && !data && !error && <span className="muted">{t.asking}</span>}
        {data?.terms}
        {isStuck && <Button onClick={askAgain}>{t.again}</Button>}
      </div>
    </Dialog>
  );
}

interface QuotedButtonProps<Values, Result> extends Omit<QuotedProps<Values, Result>, 'confirm'> {
  label: string;
  /** Defaults to `label`. */
  confirm?: string;
  button?: ButtonProps;
}

/** A button that opens a `QuotedDialog`. */
export function QuotedButton<Values, Result>({
  label,
  button,
  ...dialog
}: QuotedButtonProps<Values, Result> & Success<Result>): ReactNode {
  const [open, setOpen] = useState(false);
  return (
    <>
      <Button {...button} onClick={() => setOpen(true)}>
        {label}
      </Button>
      {open && <QuotedDialog {...dialog} confirm={dialog.confirm ?? label} onClose={() => setOpen(false)} />}
    </>
  );
}
