/** How full the region's store is, and which tasks fill it. */

import type { ReactNode } from 'react';
import { Link } from 'react-router';
import { api, POLL } from '@/api/client';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { DataTable } from '@/ui/DataTable';
import { bytes, dateTime } from '@/ui/format';
import { Page, Panel, Stat } from '@/ui/Page';
import { Notice } from '@/ui/states';
import { hasEnded, stateLabel, taskPath } from '../task';
import { DeleteResults } from './DeleteResults';
import { FullStore } from './FullStore';

const t = texts({
  title: ['Storage', '存储'],
  about: [
    'The inputs, outputs, logs and checkpoints that this region keeps.',
    '本区域保存的输入、输出、日志和检查点。',
  ],
  used: ['Used', '已使用'],
  free: ['Free', '可用'],
  largest: ['Largest tasks', '占用最多的任务'],
  size: ['Size', '大小'],
  expires: ['Expires', '过期时间'],
  afterDownload: ['Not before the download', '下载之前不会过期'],
  none: ['No task has stored files', '没有任务保存了文件'],
});

export default function Storage(): ReactNode {
  const { can } = useAccess();
  const store = api.useQuery('get', '/v1/storage', {}, POLL).data;
  const tasks = api.useQuery('get', '/v1/storage/tasks', { params: { query: { limit: 50 } } });
  return (
    <Page title={t.title} description={t.about}>
      <FullStore />
      <div className="stats">
        <Stat label={t.used} value={bytes(store?.used_bytes)} />
        <Stat label={t.free} value={bytes(store?.free_bytes)} />
      </div>
      <Panel flush title={t.largest}>
        <DataTable
          label={t.largest}
          query={tasks}
          rowKey={({ id }) => id}
          empty={<Notice title={t.none} />}
          columns={[
            { title: common.name, cell: ({ id, name }) => <Link to={taskPath(id)}>{name}</Link> },
            { title: common.project, secondary: true, cell: (task) => task.project },
            { title: common.state, secondary: true, cell: (task) => stateLabel(task.state) },
            { title: t.size, align: 'right', cell: (task) => bytes(task.stored_bytes) },
            {
              title: t.expires,
              secondary: true,
              cell: ({ expires_at, unfetched }) =>
                unfetched?.length ? t.afterDownload : expires_at && dateTime(expires_at),
            },
            {
              title: common.actions,
              align: 'right',
              cell: (task) =>
                hasEnded(task) &&
                can('cancel', task.project) && (
                  <DeleteResults small id={task.id} name={task.name} project={task.project} />
                ),
            },
          ]}
        />
      </Panel>
    </Page>
  );
}
