import { Alert } from 'antd';
import type { ReactNode } from 'react';
import { api } from '@/api/client';
import { texts } from '@/i18n';
import { NodeDetail } from '@/ui/NodeDetail';

const POLL_MS = 15_000;

const t = texts({
  waiting: ['This node is not ready', '本节点尚未就绪'],
  keys_retired: ["This node's keys were retired", '本节点的密钥已停用'],
  expelled: ['This region was expelled from the federation', '本区域已被联邦除名'],
  claimed: [
    (regions: string) => `${regions} refuses this node, but too few members confirm the reason`,
    (regions: string) => `${regions} 拒绝本节点，但确认其理由的成员不足`,
  ],
});

/** A banner while the node does not serve, or a member refuses it. */
export function NodeStatus(): ReactNode {
  const { data: status } = api.useQuery('get', '/v1/status', {}, { refetchInterval: POLL_MS });
  if (!status) return null;

  const regions = status.claims.map((claim) => claim.region).join(', ');
  const claimed = regions ? t.claimed(regions) : undefined;
  if (status.state === 'serving') return claimed && <Alert banner type="warning" title={claimed} />;

  const description = (
    <>
      {claimed}
      <NodeDetail>{`${status.summary}. ${status.next_step}`}</NodeDetail>
    </>
  );
  const type = status.state === 'waiting' ? 'warning' : 'error';
  return <Alert banner type={type} title={t[status.state]} description={description} />;
}
