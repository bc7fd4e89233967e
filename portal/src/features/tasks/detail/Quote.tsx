/** The warning that a task's quote is too low, with the button that raises it. */

import { Alert } from 'antd';
import type { ReactNode } from 'react';
import { api, http, POLL } from '@/api/client';
import { useAccess } from '@/api/session';
import { roundedUp } from '@/features/billing/currency';
import { texts } from '@/i18n';
import { DialogButton } from '@/ui/Dialog';
import { NumberField } from '@/ui/NumberField';
import type { Task } from '../task';

const t = texts({
  tooLow: [
    (amount: string) => `The task's quote is too low. It needs up to ${amount} to finish.`,
    (amount: string) => `任务报价不足，完成任务最多需要 ${amount}。`,
  ],
  raise: ['Raise quote', '提高报价上限'],
  effect: [
    'The task is charged at most this total. A large sum may need approval, and budgets still apply.',
    '任务的费用不会超过此总额。大额费用可能需要审批，预算限制仍然有效。',
  ],
  total: ['New total', '新的总额'],
  each: ['New total for each element', '每个元素新的总额'],
  raised: ['The quote is raised', '已提高报价上限'],
});

export function QuoteWarning({ task }: { task: Task }): ReactNode {
  const access = useAccess();
  const target = { params: { path: { id: task.id } } };
  const needed = api.useQuery('get', '/v1/tasks/{id}/quote', target, POLL).data?.needed;
  if (!needed) return null;

  const { currency, total_micro } = needed;
  const raise = (total: number): Promise<unknown> =>
    http.POST('/v1/tasks/{id}/raise', {
      ...target,
      body: { to: { currency, total_micro: total } },
    });
  const button = access.can('submit', task.project) && (
    <DialogButton<{ total: number }, unknown>
      label={t.raise}
      title={t.raise}
      description={t.effect}
      done={t.raised}
      initialValues={{ total: total_micro }}
      onSubmit={({ total }) => raise(total)}
    >
      <NumberField name="total" label={task.array ? t.each : t.total} required min={0.01} scale={6} suffix={currency} />
    </DialogButton>
  );
  return <Alert showIcon type="warning" title={t.tooLow(roundedUp(total_micro, currency))} action={button} />;
}
