import { Alert } from 'antd';
import type { ReactNode } from 'react';
import { Link } from 'react-router';
import { api, POLL } from '@/api/client';
import { texts } from '@/i18n';
import { NodeDetail } from '@/ui/NodeDetail';

const t = texts({
  full: ["This region's store is full", '本区域的存储已满'],
  waits: ['The results wait for room in the store', '结果正在等待存储空间'],
  free: ['Delete results that are no longer needed', '删除不再需要的结果'],
});

function NoRoom({ title, detail }: { title: string; detail: string }): ReactNode {
  const description = (
    <div className="error-detail">
      <NodeDetail>{detail}</NodeDetail>
      <Link className="underlined" to="/tasks/storage">
        {t.free}
      </Link>
    </div>
  );
  return <Alert showIcon type="warning" title={title} description={description} />;
}

/** Renders nothing while the store has room. */
export function FullStore(): ReactNode {
  const full = api.useQuery('get', '/v1/storage', {}, POLL).data?.full;
  return full && <NoRoom title={t.full} detail={full} />;
}

export function WaitingResults({ detail }: { detail: string }): ReactNode {
  return <NoRoom title={t.waits} detail={detail} />;
}
