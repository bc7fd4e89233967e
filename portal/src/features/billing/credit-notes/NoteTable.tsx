/** Credit notes as a table, for their own page and for a receipt's. */

import type { ReactNode } from 'react';
import { Link } from 'react-router';
import { api, POLL, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { labels, texts } from '@/i18n';
import { common } from '@/i18n/common';
import { Rows, type Column } from '@/ui/DataTable';
import { Panel } from '@/ui/Page';
import { actionsColumn } from '@/ui/rowActions';
import { Time } from '@/ui/Time';
import '../billing.css';
import { exact } from '../currency';
import { noteStates, w } from '../words';
import { Decisions, isOpen, type Note } from './decisions';

const t = texts({
  receipt: ['Receipt', '凭证'],
  reply: [(reply: string) => `Reply: ${reply}`, (reply: string) => `答复：${reply}`],
  undelivered: ['Not delivered yet', '尚未送达服务方'],
});

const cause = labels({
  dispute: ['Dispute', '购买方申请'],
  closed_month: ['Lost work in a closed month', '已结账期内丢失的运行'],
  incident: ['Incident', '故障补偿'],
});

export function noteColumns(notes: Note[], maySettle: boolean): (Column<Note> | false)[] {
  return [
    {
      title: t.receipt,
      cell: ({ receipt, buyer, project, provider }) => (
        <span className="two-lines">
          <Link className="mono" title={receipt} to={`/billing/receipts/${encodeURIComponent(receipt)}`}>
            {receipt.slice(-14)}
          </Link>
          <small className="muted">{`${[buyer, project].filter(Boolean).join(' / ')} → ${provider}`}</small>
        </span>
      ),
    },
    {
      title: common.state,
      cell: ({ state, undelivered, amount_micro, currency }) => (
        <span className="two-lines">
          {noteStates.status(state)}
          <small className="phone-only">{exact(amount_micro, currency)}</small>
          {undelivered && (
            <small className="muted" title={undelivered}>
              {t.undelivered}
            </small>
          )}
        </span>
      ),
    },
    { title: w.amount, align: 'right', secondary: true, cell: (row) => exact(row.amount_micro, row.currency) },
    {
      title: common.reason,
      wrap: true,
      cell: (row) => (
        <span className="two-lines note-text">
          <span>{row.note}</span>
          {row.reply && <span>{t.reply(row.reply)}</span>}
          <small className="muted">
            {cause(row.cause)} · <Time value={row.created_at} />
          </small>
        </span>
      ),
    },
    maySettle && notes.some(isOpen) && actionsColumn((note) => <Decisions note={note} />),
  ];
}

/** Renders nothing if the receipt has none. */
export function ReceiptNotes({ receipt }: { receipt: Schema['ReceiptView'] }): ReactNode {
  const { can } = useAccess();
  const query = { task: receipt.task, limit: 1000 };
  const { data } = api.useQuery('get', '/v1/credit-notes', { params: { query } }, POLL);
  const notes = data?.items.filter((note) => note.receipt === receipt.id) ?? [];
  if (notes.length === 0) return null;
  return (
    <Panel flush title={w.creditNotes}>
      <Rows
        label={w.creditNotes}
        rows={notes}
        rowKey={({ id }) => id}
        empty={null}
        columns={noteColumns(notes, can('settle')).slice(1)}
      />
    </Panel>
  );
}
