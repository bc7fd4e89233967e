/** For operators: what this region caches, and what it stores for other regions. */

import type { ReactNode } from 'react';
import { api, POLL } from '@/api/client';
import { labels, texts } from '@/i18n';
import { common } from '@/i18n/common';
import { DataTable } from '@/ui/DataTable';
import { bytes } from '@/ui/format';
import { Panel, Stat } from '@/ui/Page';
import { Notice } from '@/ui/states';
import { Time } from '@/ui/Time';

const t = texts({
  title: ["This region's cache", '本区域的缓存'],
  about: ['causeway data cache changes the limits.', '可通过 causeway data cache 修改上限。'],
  used: ['Cached', '已缓存'],
  guests: ['Stored for other regions', '为其他区域保存'],
  limit: [(size: string) => `of ${size}`, (size: string) => `上限 ${size}`],
  place: ['Place', '位置'],
  size: ['Size', '大小'],
  runs: ['Runs', '使用中的运行'],
  last: ['Last used', '最近使用'],
  none: ['Nothing is cached', '没有缓存内容'],
});

const place = labels({
  cache: ["The node's disk", '节点磁盘'],
  shared: ['Shared file system', '共享文件系统'],
  stored: ['Stored for another region', '为其他区域保存'],
});

export function Cache(): ReactNode {
  const query = api.useQuery('get', '/v1/dataset-cache', {}, POLL);
  const cache = query.data;
  return (
    <>
      <div className="stats">
        <Stat label={t.used} value={bytes(cache?.used_bytes)} note={t.limit(bytes(cache?.limit_bytes))} />
        <Stat label={t.guests} value={bytes(cache?.guest_bytes)} note={t.limit(bytes(cache?.guest_limit_bytes))} />
      </div>
      <Panel flush title={t.title} description={t.about}>
        <DataTable
          label={t.title}
          query={query}
          rowKey={(item) => `${item.place} ${item.label} ${item.used_at}`}
          empty={<Notice title={t.none} />}
          columns={[
            { title: common.name, wrap: true, cell: ({ label }) => label },
            { title: t.place, secondary: true, cell: (item) => place(item.place) },
            { title: t.size, align: 'right', cell: ({ size_bytes }) => bytes(size_bytes) },
            { title: t.runs, align: 'right', cell: ({ runs }) => runs },
            { title: t.last, secondary: true, cell: ({ used_at }) => <Time value={used_at} /> },
          ]}
        />
      </Panel>
    </>
  );
}
