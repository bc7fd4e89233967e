/** The second copy of a dataset: its quote, its confirmation, and why there is none. */

import { useQuery } from '@tanstack/react-query';
import { useEffect, useState, type ReactNode } from 'react';
import { body, http, type Schema } from '@/api/client';
import { costsInWords } from '@/features/billing/Estimate';
import { texts } from '@/i18n';
import { DialogButton } from '@/ui/Dialog';
import { NodeDetail } from '@/ui/NodeDetail';
import { IN_ROW } from '@/ui/rowActions';
import { Loaded, type Query } from '@/ui/states';

type Dataset = Schema['DatasetView'];
type Costs = Schema['CostEstimate'][];

const t = texts({
  free: [
    (region: string) => `A second copy goes to ${region}, free of charge.`,
    (region: string) => `第二个副本将存放在 ${region}，不产生费用。`,
  ],
  cost: [
    (region: string, cost: string) => `A second copy goes to ${region}, for ${cost}.`,
    (region: string, cost: string) => `第二个副本将存放在 ${region}，费用：${cost}。`,
  ],
  most: [
    (cost: string) => `It costs at most ${cost} in any region. What it shares with other versions is charged once.`,
    (cost: string) => `在任一区域的最高费用：${cost}。与其他版本相同的数据只计费一次。`,
  ],
  protect: ['Add second copy', '添加第二个副本'],
  requested: ['A second copy is requested', '已申请第二份副本'],
});

const causes = texts({
  copying: ['One copy so far', '目前只有一个副本'],
  no_region: ['One copy: no other region may store it', '只有一个副本：没有其他区域可以存放'],
  unreachable: ['One copy: no other region responds with a price', '只有一个副本：其他区域未响应或未给出价格'],
  refused: ['One copy: the second was refused', '只有一个副本：第二个副本被拒绝'],
  budget: ['One copy: the budget does not cover a second', '只有一个副本：预算不足以支付第二个副本'],
  unconfirmed: ['One copy: the price of a second is not confirmed', '只有一个副本：第二个副本的价格尚未确认'],
  no_key: [
    'One copy: the key of the second would be lost with the first',
    '只有一个副本：第二个副本的密钥会随第一个副本一同丢失',
  ],
});

export function OneCopy({ why }: { why?: Schema['OneCopyView'] | null }): ReactNode {
  if (!why) return null;
  return (
    <div className="muted">
      {causes[why.cause]}
      {why.cause !== 'copying' && <NodeDetail>{why.detail}</NodeDetail>}
    </div>
  );
}

export function CopyQuote({ query }: { query: Query<Schema['CopyQuote']> }): ReactNode {
  return (
    <Loaded query={query}>
      {({ regions: [first], costs, expected, one_copy }) => (
        <div className="stack" aria-live="polite">
          {first && <strong>{expected.length > 0 ? t.cost(first, costsInWords(expected)) : t.free(first)}</strong>}
          {costs.length > 0 && <span className="muted">{t.most(costsInWords(costs))}</span>}
          <OneCopy why={one_copy} />
        </div>
      )}
    </Loaded>
  );
}

/** Reports the costs that the user has seen. */
function ShownQuote({ dataset, onShown }: { dataset: Dataset; onShown: (costs: Costs) => void }): ReactNode {
  const { project, reference } = dataset;
  const request = { headers: { 'X-Project': project }, params: { path: { dataset: reference } } };
  const query = useQuery({
    queryKey: ['dataset-quote', project, reference],
    queryFn: () => body(http.GET('/v1/datasets/{dataset}/copies', request)),
  });

  const costs = query.data?.costs;
  useEffect(() => {
    if (costs) onShown(costs);
  }, [costs, onShown]);
  return <CopyQuote query={query} />;
}

export function ProtectDataset({ dataset }: { dataset: Dataset }): ReactNode {
  const [shown, setShown] = useState<Costs>([]);
  const request = { headers: { 'X-Project': dataset.project }, params: { path: { dataset: dataset.reference } } };
  return (
    <DialogButton
      label={t.protect}
      title={dataset.reference}
      button={IN_ROW}
      done={t.requested}
      onSubmit={() => http.PUT('/v1/datasets/{dataset}/copies', { ...request, body: { up_to: shown } })}
    >
      <ShownQuote dataset={dataset} onShown={setShown} />
    </DialogButton>
  );
}
