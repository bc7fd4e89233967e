/** The latest operations on this region's platforms. They are history: a machine's record has its present state. */

import type { ReactNode } from 'react';
import { api, POLL, type Schema } from '@/api/client';
import { labels, texts } from '@/i18n';
import { common } from '@/i18n/common';
import { Rows } from '@/ui/DataTable';
import { enumeration } from '@/ui/enumeration';
import { Panel } from '@/ui/Page';
import { Loaded } from '@/ui/states';
import { Reason } from '@/ui/Status';
import { Time } from '@/ui/Time';
import { shortId, words } from './machine';

const t = texts({
  title: ['Latest operations', '最近的操作'],
  operation: ['Operation', '操作类型'],
});

const verbName = labels({
  provision: ['Create', '创建'],
  modify: ['Resize', '变更配置'],
  start: ['Start', '开机'],
  stop: ['Stop', '关机'],
  restart: ['Restart', '重启'],
  release: ['Delete', '删除'],
  reserve: ['Reserve', '预留'],
  unreserve: ['End reservation', '取消预留'],
});

const states = enumeration({
  waiting: ['Waiting', '等待中', 'warning'],
  working: ['In progress', '进行中', 'accent'],
  done: ['Done', '已完成', 'success'],
  failed: ['Failed', '失败', 'danger'],
});

const SHOWN = 20;

export function Operations(): ReactNode {
  const operations = api.useQuery('get', '/v1/operations', { params: { query: { limit: SHOWN } } }, POLL);
  if (operations.data?.items.length === 0) return null;

  return (
    <Panel flush title={t.title}>
      <Loaded query={operations}>
        {({ items }) => (
          <Rows<Schema['OperationView']>
            label={t.title}
            rows={items}
            rowKey={({ id }) => id}
            empty={null}
            columns={[
              { title: words.machine, cell: ({ resource }) => <code title={resource}>{shortId(resource)}</code> },
              { title: t.operation, cell: ({ verb }) => verbName(verb) },
              { title: common.state, cell: ({ state }) => states.status(state) },
              { title: common.user, secondary: true, cell: ({ principal }) => principal },
              { title: common.time, secondary: true, cell: ({ begun_at }) => <Time value={begun_at} /> },
              { title: common.reason, wrap: true, cell: ({ reason }) => reason && <Reason {...reason} /> },
            ]}
          />
        )}
      </Loaded>
    </Panel>
  );
}
