/** The machines on which this region runs commands itself. */

import { useQuery } from '@tanstack/react-query';
import type { ReactNode } from 'react';
import { api, http, POLL, type Schema } from '@/api/client';
import { allPages, usePools } from '@/api/lists';
import { useAccess } from '@/api/session';
import { useNames } from '@/features/resources/codes';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { DataTable } from '@/ui/DataTable';
import { enumeration } from '@/ui/enumeration';
import { bytes, milli, MISSING, number } from '@/ui/format';
import { Page, Panel } from '@/ui/Page';
import { actionsColumn } from '@/ui/rowActions';
import { Notice } from '@/ui/states';
import { usePaging } from '@/ui/url';
import { Described, NodeLines, PoolLink } from '../parts';
import { ElasticPools } from './ElasticPools';
import { Faults } from './Faults';
import { InviteWorker, WorkerActions } from './workerActions';

const t = texts({
  title: ['Workers and hosts', '工作机与主机'],
  about: [
    "The plain machines in this region's pools, and the node's own.",
    '本区域资源池中的普通机器，以及节点所在的主机。',
  ],
  workers: ['Workers', '工作机'],
  hardware: ['Hardware', '硬件'],
  cores: [(count: string) => `${count} ${count === '1' ? 'core' : 'cores'}`, (count: string) => `${count} 核`],
  runs: ['Runs', '运行数'],
  empty: ['No workers', '暂无工作机'],
  emptyHint: [
    'A worker is a plain machine that has joined a pool. This command adds the first pool for them:',
    '工作机是加入资源池的普通机器。可用以下命令创建第一个工作机资源池：',
  ],
});

const states = enumeration({
  ready: ['Ready', '就绪', 'success'],
  not_ready: ['Not ready', '未就绪', 'warning'],
  draining: ['Draining', '排空中', 'warning'],
  drained: ['Drained', '已排空'],
  offline: ['Offline', '离线', 'danger'],
});

type Worker = Schema['WorkerView'];

function Workers(): ReactNode {
  const { can } = useAccess();
  const [paging, chipName] = [usePaging(), useNames('chips')];
  const workers = api.useQuery('get', '/v1/workers', { params: { query: paging.query } }, POLL);
  const pools =
    usePools()
      .data?.filter(({ backend }) => backend === 'workers')
      .map(({ name }) => name) ?? [];
  const hardware = ({ capacity, chip_model }: Worker): ReactNode =>
    capacity ? (
      <Described note={chip_model && `${milli(capacity.chip_milli)} × ${chipName(chip_model)}`}>
        {t.cores(milli(capacity.cpu_milli))}, {bytes(capacity.memory_bytes)}
      </Described>
    ) : (
      MISSING
    );
  const empty = (
    <Notice title={t.empty} action={pools.length === 0 && <code>causeway worker invite --pool gpus</code>}>
      {pools.length === 0 && t.emptyHint}
    </Notice>
  );
  return (
    <Panel flush title={t.workers} actions={can('adapters') && pools.length > 0 && <InviteWorker pools={pools} />}>
      <DataTable<Worker>
        label={t.workers}
        query={workers}
        paging={paging}
        rowKey={({ name }) => name}
        empty={empty}
        expandable={{
          columnTitle: <span className="visually-hidden">{common.details}</span>,
          rowExpandable: ({ notes }) => notes.length > 0,
          expandedRowRender: ({ notes }) => (
            <div className="alert-details">
              <NodeLines lines={notes} />
            </div>
          ),
        }}
        columns={[
          {
            title: common.name,
            cell: (row) => (
              <Described note={[row.address, row.version].filter(Boolean).join(' · ')}>{row.name}</Described>
            ),
          },
          { title: common.state, cell: (row) => states.status(row.state) },
          { title: common.pool, secondary: true, cell: (row) => <PoolLink name={row.pool} /> },
          { title: t.hardware, secondary: true, cell: hardware },
          { title: t.runs, align: 'right', cell: (row) => number(row.runs) },
          (can('pools') || can('adapters')) && actionsColumn((row) => <WorkerActions worker={row} />),
        ]}
      />
    </Panel>
  );
}

export default function Hosts(): ReactNode {
  const hosts = useQuery({
    queryKey: ['all', '/v1/hosts'],
    queryFn: () => allPages((query) => http.GET('/v1/hosts', { params: { query } })),
    ...POLL,
  });
  return (
    <Page title={t.title} description={t.about}>
      <Faults hosts={hosts} />
      <Workers />
      <ElasticPools />
    </Page>
  );
}
