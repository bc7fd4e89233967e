import { Alert } from 'antd';
import type { ReactNode } from 'react';
import { NodeText } from '@/features/admin/parts';
import { labels } from '@/i18n';
import { NodeDetail } from '@/ui/NodeDetail';
import type { Pool } from './usage';

const problemTitle = labels({
  unpriced: ["It lacks a price, and declines other regions' tasks", '缺少有效价格，正在拒绝其他区域的任务'],
  tariff_ends_soon: ['It will have no price within 14 days', '14 天内将没有有效价格'],
  tariff_ends: ['It will have no price when its tariff ends', '资费到期后将没有有效价格'],
  free_chips: ['Its chips cost nothing', '加速卡未收费'],
  other: ['Check its prices', '请检查其价格'],
});

/** What this region's pools give away, or when they lose their price. */
export function PriceWarnings({ pools }: { pools: Pool[] }): ReactNode {
  return pools.flatMap(({ name, price_warnings = [] }) =>
    price_warnings.map(({ problem, summary, next_step }) => (
      <Alert
        key={`${name} ${summary}`}
        type="warning"
        showIcon
        title={`${name}: ${problemTitle(problem)}`}
        description={
          <NodeDetail>
            <span className="two-lines">
              <NodeText text={summary} />
              <NodeText text={next_step} />
            </span>
          </NodeDetail>
        }
      />
    )),
  );
}
