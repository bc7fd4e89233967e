/** What a buyer and a provider can do about a credit note. */

import { Form, Input } from 'antd';
import type { ReactNode } from 'react';
import { body, http, type Schema } from '@/api/client';
import { ApiError } from '@/api/error';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { DialogButton } from '@/ui/Dialog';
import { required } from '@/ui/forms';
import { reached, type Stateful } from '@/ui/outcomes';
import { IN_ROW } from '@/ui/rowActions';
import { AmountField } from '../amounts';
import { exact } from '../currency';
import { noteStates } from '../words';

const t = texts({
  dispute: ['Dispute', '申请减免'],
  disputeTitle: ['Ask for a credit note', '申请费用减免'],
  disputeEffect: [
    (provider: string) => `The charge stands, and is invoiced, until ${provider} approves.`,
    (provider: string) => `在 ${provider} 批准之前，该费用仍然有效并照常出账。`,
  ],
  disputed: ['The credit note is requested', '已提交减免申请'],
  repeated: [
    'This request was made before, and is closed. Give another reason to ask again.',
    '相同的申请此前已提交并已结束。如需再次申请，请填写不同的原因。',
  ],
  credit: ['Reduction, before tax', '减免金额（不含税）'],
  reply: ['Reply to the buyer', '给购买方的答复'],
  approve: ['Approve', '批准'],
  approveTitle: ['Approve this credit note?', '批准该费用减免？'],
  approveEffect: [
    (buyer: string, amount: string) =>
      `${buyer} asks for ${amount}. You can approve less. Once the note is issued, it cannot be undone.`,
    (buyer: string, amount: string) => `${buyer} 申请减免 ${amount}，可以只批准其中一部分。减免生效后无法撤销。`,
  ],
  reject: ['Reject', '驳回'],
  rejectTitle: ['Reject this credit note?', '驳回该费用减免？'],
  rejectEffect: ['The charge stands. The buyer can dispute it again.', '费用保持不变，购买方可再次申请。'],
  withdraw: ['Withdraw', '撤回'],
  withdrawTitle: ['Withdraw this request?', '撤回该申请？'],
  withdrawEffect: ['The charge stands.', '费用保持不变。'],
  creditNote: ['Credit note', '费用减免'],
});

export type Note = Schema['CreditNoteView'];

interface Values {
  amount: number;
  note: string;
}

export function NoteField({ label, optional }: { label: string; optional?: boolean }): ReactNode {
  return (
    <Form.Item name="note" label={label} rules={optional ? [] : required()}>
      <Input maxLength={400} autoComplete="off" />
    </Form.Item>
  );
}

export function DisputeReceipt({ receipt }: { receipt: Schema['ReceiptView'] }): ReactNode {
  const params = { path: { receipt: receipt.id } };
  const dispute = async ({ amount, note }: Values): Promise<void> => {
    const request = { note, amount_micro: amount };
    const { state } = await body(http.POST('/v1/receipts/{receipt}/dispute', { params, body: request }));
    // The node returns an identical earlier request instead of making a new one.
    if (state === 'rejected' || state === 'withdrawn')
      throw new ApiError(409, { code: 'conflict', field_errors: [{ field: 'note', message: t.repeated }] });
  };
  return (
    <DialogButton
      label={t.dispute}
      title={t.disputeTitle}
      description={t.disputeEffect(receipt.provider)}
      done={t.disputed}
      initialValues={{ amount: receipt.amount_micro }}
      onSubmit={dispute}
    >
      <AmountField label={t.credit} currency={receipt.currency} />
      <NoteField label={common.reason} />
    </DialogButton>
  );
}

export function isOpen({ state }: Note): boolean {
  return state === 'requested' || state === 'approved';
}

export function Decisions({ note }: { note: Note }): ReactNode {
  const { region } = useAccess();
  const { state, buyer, provider, amount_micro, currency } = note;
  const params = { path: { note: note.id } };
  const approve = ({ amount, note: reply }: Values): Promise<Stateful> =>
    http.POST('/v1/credit-notes/{note}/approve', {
      params,
      body: { amount_micro: amount, note: reply || undefined },
    });
  return (
    <>
      {provider === region && state === 'requested' && (
        <DialogButton
          label={t.approve}
          title={t.approveTitle}
          description={t.approveEffect(buyer, exact(amount_micro, currency))}
          button={IN_ROW}
          initialValues={{ amount: amount_micro }}
          done={reached(t.creditNote, noteStates.label)}
          onSubmit={approve}
        >
          <AmountField label={t.credit} currency={currency} />
          <NoteField label={t.reply} optional />
        </DialogButton>
      )}
      {provider === region && isOpen(note) && (
        <DialogButton<{ note: string }, Stateful>
          danger
          label={t.reject}
          title={t.rejectTitle}
          description={t.rejectEffect}
          button={IN_ROW}
          done={reached(t.creditNote, noteStates.label)}
          onSubmit={(decision) => http.POST('/v1/credit-notes/{note}/reject', { params, body: decision })}
        >
          <NoteField label={t.reply} />
        </DialogButton>
      )}
      {buyer === region && state === 'requested' && (
        <DialogButton
          label={t.withdraw}
          title={t.withdrawTitle}
          description={t.withdrawEffect}
          button={IN_ROW}
          done={reached(t.creditNote, noteStates.label)}
          onSubmit={() => http.POST('/v1/credit-notes/{note}/withdraw', { params })}
        />
      )}
    </>
  );
}
