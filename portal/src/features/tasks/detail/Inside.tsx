/** The tabs that enter a running task: its terminal and its files. */

import { Button, Select, Skeleton } from 'antd';
import { lazy, Suspense, useState, type ReactNode } from 'react';
import { api } from '@/api/client';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { Rows } from '@/ui/DataTable';
import { bytes, dateTime } from '@/ui/format';
import { Panel } from '@/ui/Page';
import { Loaded } from '@/ui/states';
import { useSpec } from '../document';
import type { Task } from '../task';

const Terminal = lazy(() => import('./Terminal'));

const t = texts({
  terminal: ['Terminal', '终端'],
  terminalWhat: [
    "A shell with the run's user, folder and variables. It ends when you leave this tab.",
    '以本次运行的用户、目录和环境变量打开的 Shell，离开此页签后即结束。',
  ],
  files: ['Files', '文件'],
  rank: ['Rank', '节点序号'],
  rankOf: [(rank: number) => `Rank ${rank}`, (rank: number) => `节点 ${rank}`],
  up: ['Parent folder', '上级目录'],
  refresh: ['Refresh', '刷新'],
  name: ['Name', '名称'],
  size: ['Size', '大小'],
  changed: ['Changed', '修改时间'],
  empty: ['This folder is empty.', '此目录为空。'],
  truncated: ['Only 5,000 entries are shown.', '仅显示 5,000 项。'],
});

/** The chosen rank, and the control for it if the task has several. */
function useRank(task: Task): [number, ReactNode] {
  const [rank, setRank] = useState(0);
  const ranks = useSpec(task.id).data?.ranks ?? 1;
  const options = Array.from({ length: ranks }, (_, value) => ({ value, label: t.rankOf(value) }));
  return [rank, ranks > 1 && <Select aria-label={t.rank} value={rank} onChange={setRank} options={options} />];
}

export function RunTerminal({ task }: { task: Task }): ReactNode {
  const [rank, chooser] = useRank(task);
  return (
    <Panel title={t.terminal} description={t.terminalWhat} actions={chooser}>
      <Suspense fallback={<Skeleton />}>
        <Terminal key={rank} id={task.id} rank={rank} />
      </Suspense>
    </Panel>
  );
}

function Folder({ id, rank, chooser }: { id: string; rank: number; chooser: ReactNode }): ReactNode {
  // Relative to the run's folder.
  const [names, setNames] = useState<string[]>([]);
  const params = { path: { id }, query: { rank, path: names.join('/') } };
  const query = api.useQuery('get', '/v1/tasks/{id}/folder', { params });
  const link = (name: string): string =>
    `/v1/tasks/${id}/file?${new URLSearchParams({ rank: String(rank), path: [...names, name].join('/') })}`;
  const actions = (
    <span className="row">
      {chooser}
      {names.length > 0 && <Button onClick={() => setNames(names.slice(0, -1))}>{t.up}</Button>}
      <Button onClick={() => void query.refetch()}>{t.refresh}</Button>
    </span>
  );
  return (
    <Panel flush title={t.files} description={query.data && <code>{query.data.path}</code>} actions={actions}>
      <Loaded query={query}>
        {({ entries, truncated }) => (
          <>
            {truncated && <p className="panel-body muted">{t.truncated}</p>}
            <Rows
              label={t.files}
              rows={entries}
              rowKey={({ name }) => name}
              empty={<p className="panel-body muted">{t.empty}</p>}
              columns={[
                {
                  title: t.name,
                  wrap: true,
                  cell: ({ name, is_folder }) =>
                    is_folder ? (
                      <Button type="link" size="small" onClick={() => setNames([...names, name])}>
                        {name}/
                      </Button>
                    ) : (
                      <a className="underlined" href={link(name)} download={name} title={common.download}>
                        {name}
                      </a>
                    ),
                },
                { title: t.size, align: 'right', cell: (one) => (one.is_folder ? '' : bytes(one.size_bytes)) },
                { title: t.changed, secondary: true, cell: (one) => dateTime(one.modified_at) },
              ]}
            />
          </>
        )}
      </Loaded>
    </Panel>
  );
}

export function RunFiles({ task }: { task: Task }): ReactNode {
  const [rank, chooser] = useRank(task);
  return <Folder key={rank} id={task.id} rank={rank} chooser={chooser} />;
}
