/** Other regions' runs in this region's pools. */

import { keepPreviousData } from '@tanstack/react-query';
import { Form, Input } from 'antd';
import type { ReactNode } from 'react';
import { choices, useRegionNames } from '@/api/choices';
import { api, http, POLL, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { DataTable } from '@/ui/DataTable';
import { DialogButton } from '@/ui/Dialog';
import { enumeration } from '@/ui/enumeration';
import { SelectFilter } from '@/ui/filters';
import { bytes, milli } from '@/ui/format';
import { Panel } from '@/ui/Page';
import { actionsColumn, IN_ROW } from '@/ui/rowActions';
import { Notice } from '@/ui/states';
import { usePaging, useQueryParams } from '@/ui/url';
import { PoolLink } from './parts';

const t = texts({
  title: ["Other regions' runs", '其他区域的运行'],
  task: ['Task', '任务'],
  origin: ['Origin', '发起区域'],
  cores: ['Cores', '核数'],
  memory: ['Memory', '内存'],
  chips: ['Chips', '芯片数'],
  evict: ['Evict', '驱逐'],
  evictTitle: [(origin: string) => `Evict this run of ${origin}?`, (origin: string) => `驱逐 ${origin} 的这个运行？`],
  evictEffect: [
    'The run is stopped and not charged. Its origin places the task elsewhere, and this region declines it for an hour.',
    '该运行将被终止且不计费。发起区域会将任务调度到别处，本区域在一小时内不再接收该任务。',
  ],
  reasonHint: [
    'The origin sees this, and it is written to the audit log.',
    '发起区域可以看到该原因，且会记入审计日志。',
  ],
  empty: ['No runs of other regions', '没有其他区域的运行'],
  evicted: ['The run is being evicted', '正在驱逐该运行'],
});

const phases = enumeration({
  accepted: ['Accepted', '已接受'],
  bound: ['Preparing', '准备中', 'accent'],
  started: ['Running', '运行中', 'accent'],
});

type Guest = Schema['GuestView'];

function evict({ task, origin }: Guest): ReactNode {
  return (
    <DialogButton<Schema['Eviction'], unknown>
      danger
      label={t.evict}
      title={t.evictTitle(origin)}
      description={t.evictEffect}
      button={IN_ROW}
      done={t.evicted}
      onSubmit={({ reason }) =>
        http.POST('/v1/guests/{id}/evict', { params: { path: { id: task } }, body: { reason: reason || undefined } })
      }
    >
      <Form.Item name="reason" label={common.reason} extra={t.reasonHint}>
        <Input maxLength={300} />
      </Form.Item>
    </DialogButton>
  );
}

export function Guests({ pools }: { pools: string[] }): ReactNode {
  const { can, region } = useAccess();
  const [{ pool, origin }] = useQueryParams();
  const paging = usePaging();
  const origins = useRegionNames().filter((name) => name !== region);
  const query = { pool, origin, ...paging.query };
  const guests = api.useQuery(
    'get',
    '/v1/guests',
    { params: { query } },
    { placeholderData: keepPreviousData, ...POLL },
  );
  const filters = (
    <>
      <SelectFilter name="origin" label={t.origin} options={choices(origins)} />
      <SelectFilter name="pool" label={common.pool} options={choices(pools)} />
    </>
  );
  return (
    <Panel flush title={t.title} actions={filters}>
      <DataTable<Guest>
        label={t.title}
        query={guests}
        paging={paging}
        rowKey={({ task, fence }) => `${task} ${fence}`}
        empty={<Notice title={t.empty} />}
        columns={[
          { title: t.task, cell: ({ task }) => <span className="mono">{task}</span> },
          { title: t.origin, cell: (guest) => guest.origin },
          { title: common.state, cell: ({ phase }) => phases.status(phase) },
          { title: common.pool, cell: (guest) => <PoolLink name={guest.pool} /> },
          { title: t.cores, align: 'right', secondary: true, cell: ({ quantity }) => milli(quantity.cpu_milli) },
          { title: t.memory, align: 'right', secondary: true, cell: ({ quantity }) => bytes(quantity.memory_bytes) },
          { title: t.chips, align: 'right', secondary: true, cell: ({ quantity }) => milli(quantity.chip_milli) },
          can('pools') && actionsColumn(evict),
        ]}
      />
    </Panel>
  );
}
