/** The button that gives a waiting or running task more time, with the quote for it. */

import { Alert, Button } from 'antd';
import { useState, type ReactNode } from 'react';
import { body, http, type Schema } from '@/api/client';
import { roundedUp } from '@/features/billing/currency';
import { quoted, QuotedDialog, type Quoted } from '@/features/billing/QuotedDialog';
import { texts } from '@/i18n';
import { duration } from '@/ui/format';
import { NumberField } from '@/ui/NumberField';
import { usePurchase } from '../document';
import type { Task } from '../task';

const HOUR_S = 3600;
const DEFAULT_HOURS = 1;

const t = texts({
  extend: ['Extend', '延长'],
  title: ['Extend the time limit', '延长运行时限'],
  what: [
    'A running task keeps its price, and its quote grows by the added time. Budgets and approvals apply.',
    '运行中的任务价格不变，报价按新增时间相应提高。预算和审批规则仍然有效。',
  ],
  hours: ['Time to add', '新增时间'],
  unit: ['hours', '小时'],
  limit: [(time: string) => `The time limit becomes ${time}.`, (time: string) => `运行时限将变为 ${time}。`],
  added: [(cost: string) => `The added time costs ${cost}.`, (cost: string) => `新增时间的费用为 ${cost}。`],
  same_run: ['The run goes on without a restart.', '本次运行将继续，无需重启。'],
  next_run: ['The task has the new limit when it starts.', '任务启动时将使用新的时限。'],
  further_run: [
    'This run cannot be lengthened. At its old limit the task saves its checkpoint, and continues in a further run.',
    '本次运行无法延长。到达原时限时，任务将保存检查点，并在下一次运行中继续。',
  ],
});

type Extended = Schema['TaskExtensionView'];

function ExtendDialog({ id, limitS, onClose }: { id: string; limitS: number; onClose: () => void }): ReactNode {
  // The request has the whole limit, counted from the one at the opening, so a second click adds nothing.
  const [fromS] = useState(limitS);

  const ask = async ({ hours }: { hours: number }): Promise<Quoted<Extended>> => {
    const path = { id };
    const request = { max_runtime_s: fromS + Math.round(hours * HOUR_S) };
    const quote = await body(http.POST('/v1/tasks/{id}/extend:quote', { params: { path }, body: request }));

    const added = quote.expected?.[0];
    const details = (
      <>
        {added && <span>{t.added(roundedUp(added.total_micro, added.currency))}</span>}
        <span>{t.limit(duration(request.max_runtime_s * 1000))}</span>
      </>
    );
    const extend = (query: { quote: string }): Promise<Extended> =>
      body(http.POST('/v1/tasks/{id}/extend', { params: { path, query }, body: request }));
    return quoted(quote, extend, details);
  };

  return (
    <QuotedDialog<{ hours: number }, Extended>
      title={t.title}
      description={t.what}
      confirm={t.extend}
      initialValues={{ hours: DEFAULT_HOURS }}
      ask={ask}
      onClose={onClose}
      result={({ effect, cause }) => (
        <Alert showIcon type={effect === 'further_run' ? 'warning' : 'success'} title={t[effect]} description={cause} />
      )}
    >
      <NumberField name="hours" label={t.hours} required min={0.1} suffix={t.unit} />
    </QuotedDialog>
  );
}

export function Extend({ task }: { task: Task }): ReactNode {
  const [open, setOpen] = useState(false);
  const limitS = usePurchase(task.id).data?.max_runtime_s;
  if (limitS === undefined) return null;

  return (
    <>
      <Button onClick={() => setOpen(true)}>{t.extend}</Button>
      {open && <ExtendDialog id={task.id} limitS={limitS} onClose={() => setOpen(false)} />}
    </>
  );
}
