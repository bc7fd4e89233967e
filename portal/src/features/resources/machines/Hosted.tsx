/** The machines that this region provides, to its own projects and to other regions. */

import { useQuery } from '@tanstack/react-query';
import type { ReactNode } from 'react';
import { Link } from 'react-router';
import { http, POLL } from '@/api/client';
import { allPages } from '@/api/lists';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { Rows } from '@/ui/DataTable';
import { DialogButton } from '@/ui/Dialog';
import { Panel } from '@/ui/Page';
import { actionsColumn, IN_ROW } from '@/ui/rowActions';
import { Loaded, Notice } from '@/ui/states';
import { factColumns, machineState, nameOf, words, type Machine } from './machine';

const t = texts({
  title: ['Hosted machines', '本区域承载的主机'],
  about: ["Each pool's page has the terms on which it rents.", '各资源池的出租条件见其详情页。'],
  none: ['This region hosts no machines', '本区域未承载任何主机'],
  owner: ['Owner', '所有者'],
  stopEffect: [
    'Its programs end, and its disk stays. Its owner is notified.',
    '主机上的程序将结束，磁盘保留，并通知其所有者。',
  ],
  deleteEffect: [
    "The machine and its owner's data are deleted, and cannot be restored. Its owner is notified.",
    '主机及其所有者的数据将被删除，且无法恢复，并通知其所有者。',
  ],
});

function actions(machine: Machine): ReactNode {
  const target = { params: { path: { id: machine.id } } };
  const dialog = (label: string) => ({ label, title: `${label} ${nameOf(machine)}`, button: IN_ROW, danger: true });

  return (
    <>
      {machine.state === 'ready' && (
        <DialogButton
          {...dialog(words.stop)}
          description={t.stopEffect}
          done={machineState}
          onSubmit={() => http.POST('/v1/hosted-machines/{id}/stop', { ...target, body: {} })}
        />
      )}
      {machine.state !== 'deleting' && machine.state !== 'deleted' && (
        <DialogButton
          {...dialog(words.delete)}
          description={t.deleteEffect}
          done={machineState}
          onSubmit={() => http.DELETE('/v1/hosted-machines/{id}', target)}
        />
      )}
    </>
  );
}

function poolLink({ region, pool }: Machine): ReactNode {
  return <Link to={`/resources/pools/${encodeURIComponent(region)}/${encodeURIComponent(pool)}`}>{pool}</Link>;
}

export function Hosted(): ReactNode {
  const { can } = useAccess();
  const machines = useQuery({
    queryKey: ['all', '/v1/hosted-machines'],
    queryFn: ({ signal }) => allPages((query) => http.GET('/v1/hosted-machines', { params: { query }, signal })),
    ...POLL,
  });

  return (
    <Panel flush title={t.title} description={t.about}>
      <Loaded query={machines}>
        {(rows) => (
          <Rows<Machine>
            label={t.title}
            rows={rows}
            rowKey={({ id }) => id}
            empty={<Notice title={t.none} />}
            columns={[
              { title: words.machine, cell: (row) => <code title={row.id}>{nameOf(row)}</code> },
              { title: t.owner, cell: ({ project, origin }) => (project ? `${project}@${origin}` : origin) },
              { title: common.pool, secondary: true, cell: poolLink },
              ...factColumns(),
              can('pools') && actionsColumn(actions),
            ]}
          />
        )}
      </Loaded>
    </Panel>
  );
}
