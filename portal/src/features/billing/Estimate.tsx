/** What a request would cost, shown before it is made. */

import { Alert } from 'antd';
import type { ReactNode } from 'react';
import { Link } from 'react-router';
import type { Schema } from '@/api/client';
import { texts } from '@/i18n';
import { NodeNote } from '@/ui/NodeDetail';
import { Loaded, type Query } from '@/ui/states';
import { roundedUp } from './currency';

const t = texts({
  cost: [(cost: string) => `Costs at most ${cost}.`, (cost: string) => `最高费用：${cost}。`],
  expected: [
    (cost: string) => `Expected at today's rates, for one run until the time limit: ${cost}.`,
    (cost: string) => `按当前单价运行一次直至时限，预计费用：${cost}。`,
  ],
  total: [(amount: string) => `${amount} in total`, (amount: string) => `共 ${amount}`],
  day: [(amount: string) => `${amount} a day`, (amount: string) => `每天 ${amount}`],
  and: [', and ', '，另加'],
  free: ['Nothing is charged for it.', '不产生费用。'],
  unpriced: ['No suitable pool has named a price.', '暂无符合条件的资源池给出价格。'],
  approval: [
    'A second person must approve this amount. Sending it now asks for that; send it again once it is approved.',
    '该金额需要另一人审批。现在提交即发起审批，获批后请再次提交。',
  ],
  approvals: ['Approvals', '审批'],
});

export function costsInWords(costs: Schema['CostEstimate'][]): string {
  const inWords = ({ currency, total_micro, day_micro }: Schema['CostEstimate']): string =>
    [
      total_micro > 0 && t.total(roundedUp(total_micro, currency)),
      day_micro > 0 && t.day(roundedUp(day_micro, currency)),
    ]
      .filter(Boolean)
      .join(t.and);
  return costs.map(inWords).join('; ');
}

/** The parameter that holds a submission to the totals that were shown. */
export function upTo({ priced, task_costs }: Schema['EstimateView']): string | undefined {
  if (!priced || !task_costs) return undefined;
  return task_costs.map(({ currency, total_micro }) => `${currency}:${total_micro}`).join(',');
}

export function Expected({ estimate: { expected } }: { estimate: Schema['EstimateView'] }): ReactNode {
  return expected && expected.length > 0 && <span className="muted">{t.expected(costsInWords(expected))}</span>;
}

/** Why the request would be refused for its price. */
export function Obstacles({ estimate }: { estimate: Schema['EstimateView'] }): ReactNode {
  const approvals = (
    <Link className="underlined" to="/billing/approvals" target="_blank">
      {t.approvals}
    </Link>
  );
  return (
    <>
      {estimate.needs_approval && <Alert showIcon type="warning" title={t.approval} action={approvals} />}
      {estimate.refusal && (
        <Alert
          showIcon
          type="error"
          title={<NodeNote text={estimate.refusal} fallback="该请求将因预算或余额不足被拒绝。" />}
        />
      )}
    </>
  );
}

export function Estimate({ query }: { query: Query<Schema['EstimateView']> }): ReactNode {
  return (
    <Loaded query={query}>
      {(estimate) => (
        <div className="stack" aria-live="polite">
          {estimate.costs.length > 0 && <strong>{t.cost(costsInWords(estimate.costs))}</strong>}
          {estimate.costs.length === 0 && <span>{estimate.priced ? t.free : t.unpriced}</span>}
          <Obstacles estimate={estimate} />
        </div>
      )}
    </Loaded>
  );
}
