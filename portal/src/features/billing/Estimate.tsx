/** What a request would cost, shown before it is made. */

import { Alert } from 'antd';
import type { ReactNode } from 'react';
import { Link } from 'react-router';
import type { Schema } from '@/api/client';
import { texts } from '@/i18n';
import { NodeNote } from '@/ui/NodeDetail';
import { roundedUp } from './currency';

const t = texts({
  cost: [(cost: string) => `Costs at most ${cost}.`, (cost: string) => `最高费用：${cost}。`],
  task: [(cost: string) => `The task costs at most ${cost}.`, (cost: string) => `任务的最高费用：${cost}。`],
  array: [
    (count: number, cost: string) => `All ${count} elements cost at most ${cost}.`,
    (count: number, cost: string) => `全部 ${count} 个子任务的最高费用：${cost}。`,
  ],
  home: [
    (cost: string) => `Its home and snapshots cost up to ${cost}, until the workspace is removed.`,
    (cost: string) => `主目录及其快照最高${cost}，直至删除工作空间。`,
  ],
  replicas: [
    (cost: string) => `Its replicas cost up to ${cost}, until it is taken down.`,
    (cost: string) => `副本最高${cost}，直至服务下线。`,
  ],
  machine: [
    (cost: string) => `The machine costs up to ${cost}, until it is deleted.`,
    (cost: string) => `主机最高${cost}，直至删除。`,
  ],
  volume: [
    (cost: string) => `The volume and its automatic snapshots cost up to ${cost}, until it is deleted.`,
    (cost: string) => `存储卷及其自动快照最高${cost}，直至删除。`,
  ],
  datasets: [
    'The datasets that it writes are charged by their size, until they are deleted.',
    '任务写入的数据集按容量计费，直至删除。',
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

/** Why the request would be refused for its price. */
function Obstacles({ estimate }: { estimate: Schema['EstimateView'] }): ReactNode {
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

type Priced = Schema['EstimateView'] & Partial<Pick<Schema['QuoteView'], 'recurring' | 'plan'>>;

function ceilingInWords({ kind, count, costs, plan }: Priced): string {
  const most = costsInWords(costs);
  if (kind === 'array' && count > 1) return t.array(count, most);
  return plan ? t.task(most) : t.cost(most);
}

/** The ceiling, the recurring charges, and what would refuse the request. */
export function Price({ estimate }: { estimate: Priced }): ReactNode {
  // A charge that is the whole ceiling is not stated again.
  const ceiling = costsInWords(estimate.costs);
  const recurring = estimate.recurring?.filter(
    ({ kind, costs }) => kind === 'datasets' || costsInWords(costs) !== ceiling,
  );

  return (
    <>
      {estimate.costs.length > 0 && <strong>{ceilingInWords(estimate)}</strong>}
      {estimate.costs.length === 0 && <span>{estimate.priced ? t.free : t.unpriced}</span>}
      {recurring?.map(({ kind, costs }) => (
        <span key={kind}>{kind === 'datasets' ? t.datasets : t[kind](costsInWords(costs))}</span>
      ))}
      <Obstacles estimate={estimate} />
    </>
  );
}
