/** A receipt's dispute, and the two ways to settle it. */

import { Alert, Form, Input } from 'antd';
import { useState, type ReactNode } from 'react';
import { http, type Schema } from '@/api/client';
import { labels, texts } from '@/i18n';
import { common } from '@/i18n/common';
import { DialogButton } from '@/ui/Dialog';
import { dateTime, duration } from '@/ui/format';
import { required } from '@/ui/forms';
import { Facts } from '@/ui/Page';
import { AmountField } from './amounts';
import { exact } from './currency';

const t = texts({
  settle: [
    'The disputed amount is not posted. The provider can correct it, or the buyer can approve it.',
    '争议金额暂不入账。可由服务方更正，或由购买方认可。',
  ],
  price: ['Agreed price per hour', '成交的每小时单价'],
  awarded: ["Buyer's record: start", '购买方记录：开始时间'],
  ended: ["Buyer's record: end", '购买方记录：结束时间'],
  reported: ['Reported run time', '随结果上报的时长'],
  approve: ['Approve amount', '认可金额'],
  approveEffect: [
    (amount: string, provider: string) =>
      `This region accepts ${amount} as the total that it owes ${provider} for this run. This cannot be undone.`,
    (amount: string, provider: string) => `本区域将认可此次运行应向 ${provider} 支付 ${amount}。此操作无法撤销。`,
  ],
  approved: ['Approved. It is countersigned within 30 seconds.', '已认可，将在 30 秒内完成会签。'],
  correct: ['Correct amount', '更正金额'],
  correctEffect: [
    'The new total applies once the buyer has countersigned it. A higher one needs its approval, and 0 refunds the run.',
    '新金额在购买方会签后生效。调高金额需经购买方认可；填 0 表示全额退款。',
  ],
  total: ['New total', '新的总额'],
  signed: ['Both parties sign this text.', '该说明将由双方签名。'],
  corrected: ['The correction was sent to the buyer', '更正已发送给购买方'],
});

const ground = labels({
  terms: [
    'The lease, pool, capacity, price or currency differs from the award',
    '租约、资源池、算力、单价或币种与成交时不一致',
  ],
  amount: ['The amount is not the price times the time', '金额不等于单价乘以时长'],
  time: ['The billed time exceeds what the buyer recorded', '计费时长超过购买方记录的时长'],
  run_lost: ['The buyer had given the run up', '购买方已放弃该次运行'],
  unknown_run: ['The buyer has no record of this run', '购买方没有该次运行的记录'],
  needs_approval: [
    "The correction raises the total, and needs the buyer's approval",
    '更正后的金额更高，需要购买方认可',
  ],
  period: ['The receipt charges the wrong month', '凭证计入的账期有误'],
  unanswered: ['The buyer has not answered in time', '购买方未按时答复'],
});

type Receipt = Schema['ReceiptView'];

export function DisputeAlert({ dispute }: { dispute: Schema['DisputeView'] }): ReactNode {
  const { price_hour_micro: price, currency, awarded_at, ended_at, reported_ms } = dispute;
  const description = (
    <div className="stack">
      {t.settle}
      <Facts
        items={[
          [t.price, price != null && exact(price, currency ?? 'XXX')],
          [t.awarded, awarded_at && dateTime(awarded_at)],
          [t.ended, ended_at && dateTime(ended_at)],
          [t.reported, reported_ms != null && duration(reported_ms)],
        ]}
      />
    </div>
  );
  return <Alert type="error" showIcon title={ground(dispute.ground)} description={description} />;
}

export function ApproveReceipt({ receipt }: { receipt: Receipt }): ReactNode {
  // The amount is fixed when the dialog opens, so that a correction that arrives meanwhile is not approved unseen.
  const [{ amount_micro, currency }, setReviewed] = useState(receipt);
  const params = { path: { receipt: receipt.id } };
  return (
    <DialogButton
      label={t.approve}
      title={t.approve}
      description={t.approveEffect(exact(amount_micro, currency), receipt.provider)}
      done={t.approved}
      button={{ type: 'primary', onClickCapture: () => setReviewed(receipt) }}
      onSubmit={() => http.POST('/v1/receipts/{receipt}/approve', { params, body: { amount_micro, currency } })}
    />
  );
}

export function CorrectReceipt({ receipt: { id, amount_micro, currency } }: { receipt: Receipt }): ReactNode {
  return (
    <DialogButton<{ amount: number; note: string }, unknown>
      label={t.correct}
      title={t.correct}
      description={t.correctEffect}
      done={t.corrected}
      initialValues={{ amount: amount_micro }}
      onSubmit={({ amount, note }) =>
        http.POST('/v1/receipts/{receipt}/correct', {
          params: { path: { receipt: id } },
          body: { amount_micro: amount, currency, note },
        })
      }
    >
      <AmountField label={t.total} currency={currency} />
      <Form.Item name="note" label={common.reason} extra={t.signed} rules={required()}>
        <Input maxLength={400} />
      </Form.Item>
    </DialogButton>
  );
}
