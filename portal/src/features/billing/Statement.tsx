import { Alert } from 'antd';
import { useState, type ReactNode } from 'react';
import { Link, useParams } from 'react-router';
import { api, http, POLL, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { labels, texts } from '@/i18n';
import { common } from '@/i18n/common';
import { DialogButton } from '@/ui/Dialog';
import { reached } from '@/ui/outcomes';
import { Facts, Page, Panel } from '@/ui/Page';
import { Loaded } from '@/ui/states';
import { exact } from './currency';
import { Lines, Sums } from './Lines';
import { dayIn, monthName } from './months';
import { Signatures } from './Signatures';
import { statementStates, w } from './words';

const t = texts({
  all: ['Statements', '对账单'],
  charges: ['Charges', '费用明细'],
  providers: ["The provider's figures", '服务方的数据'],
  buyers: ["The buyer's figures", '购买方的数据'],
  open: [
    "The month is open. These are this region's own figures so far, without rebates and tax.",
    '本月尚未结账。以下为本区域目前的统计，不含返利和税费。',
  ],
  invoices: ['Invoices', '账单'],
  zone: ['Time zone', '时区'],
  ends: [
    "The dispute ends when the provider issues a statement that the buyer's node accepts, or when the buyer approves this one.",
    '服务方重新签发购买方节点可接受的对账单，或购买方认可本对账单后，争议即告结束。',
  ],
  approve: ['Approve statement', '认可对账单'],
  approveEffect: [
    (total: string) =>
      `This region accepts the provider's total of ${total}. Any difference from its own receipts is posted as an adjustment. This cannot be undone.`,
    (total: string) => `本区域将认可服务方的总额 ${total}，与本区域凭证的差额将记为调整项。此操作无法撤销。`,
  ],
});

const ground = labels({
  totals: ["The totals differ from the buyer's", '总额与购买方的记录不一致'],
  tax: ['The tax rate is higher than the buyer accepts', '税率超过购买方接受的上限'],
  period: ['The month is out of order', '账期顺序有误'],
});

type View = Schema['StatementView'];

function Approve({ statement }: { statement: View }): ReactNode {
  // Fixed when the dialog opens, so that the node refuses if the provider replaces the statement meanwhile.
  const [{ id, totals, terms }, setReviewed] = useState(statement);
  const body = { issued_at: terms?.issued_at ?? '' };
  return (
    <DialogButton
      label={t.approve}
      title={t.approve}
      description={t.approveEffect(totals.map((total) => exact(total.total_micro, total.currency)).join(', '))}
      button={{ type: 'primary', onClickCapture: () => setReviewed(statement) }}
      done={reached(id, statementStates.label)}
      onSubmit={() => http.POST('/v1/statements/{statement}/approve', { params: { path: { statement: id } }, body })}
    />
  );
}

function Details({ statement }: { statement: View }): ReactNode {
  const { can, region } = useAccess();
  const { id, state, terms, dispute, totals } = statement;
  const title = dispute ? t.providers : t.charges;
  const invoices = totals.map(({ currency }) => (
    <div key={currency}>
      <Link to={`/billing/invoices/${encodeURIComponent(`${id}-${currency}`)}`}>{`${id}-${currency}`}</Link>
    </div>
  ));
  return (
    <Page
      title={`${w.statement} ${id}`}
      badge={statementStates.status(state)}
      back={{ to: '/billing/statements', label: t.all }}
      actions={dispute && statement.buyer === region && can('settle') && <Approve statement={statement} />}
    >
      {dispute && <Alert type="error" showIcon title={ground(dispute.ground)} description={t.ends} />}
      {state === 'open' && <Alert type="info" showIcon title={t.open} />}
      <div className="with-aside">
        <div className="stack">
          <Panel flush title={title}>
            <Lines label={title} lines={statement.lines ?? []} />
            {totals.map((total) => (
              <Sums key={total.currency} total={total} taxPpm={terms?.tax_ppm} />
            ))}
          </Panel>
          {dispute && (
            <Panel flush title={t.buyers}>
              <Lines label={t.buyers} lines={dispute.lines ?? []} />
            </Panel>
          )}
        </div>
        <div className="stack">
          <Panel title={common.details}>
            <Facts
              items={[
                [w.provider, statement.provider],
                [w.buyer, statement.buyer],
                [w.month, monthName(statement.period)],
                [t.zone, terms?.time_zone],
                [w.issued, terms && dayIn(terms.time_zone, terms.issued_at)],
                [w.due, terms && statement.buyer !== statement.provider && dayIn(terms.time_zone, terms.due_at)],
                [t.invoices, state === 'agreed' && totals.length > 0 && invoices, 'line'],
              ]}
            />
          </Panel>
          <Signatures
            kind="statement"
            document={statement}
            buyer={dispute ? 'refused' : state === 'agreed' ? 'signed' : 'waiting'}
          />
        </div>
      </div>
    </Page>
  );
}

export default function Statement(): ReactNode {
  const { id = '' } = useParams();
  const query = api.useQuery('get', '/v1/statements/{statement}', { params: { path: { statement: id } } }, POLL);
  return <Loaded query={query}>{(statement) => <Details statement={statement} />}</Loaded>;
}
