/** Finds the guest who ran something, by its host or its task. */

import { keepPreviousData } from '@tanstack/react-query';
import { Input } from 'antd';
import type { ReactNode } from 'react';
import { api, POLL, type Schema } from '@/api/client';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { DataTable } from '@/ui/DataTable';
import { Panel } from '@/ui/Page';
import { Notice } from '@/ui/states';
import { Time } from '@/ui/Time';
import { usePaging, useQueryParams } from '@/ui/url';

const t = texts({
  title: ['Who ran what', '运行记录'],
  search: ["A host's name, a task's id or a pseudonym", '主机名、任务 ID 或假名'],
  guest: ['Pseudonym', '假名'],
  task: ['Task', '任务'],
  hosts: ['Hosts', '主机'],
  started: ['Started', '开始时间'],
  ended: ['Ended', '结束时间'],
  empty: ['No run matches', '没有符合条件的运行'],
});

function interpret(text: string): { guest?: string; task?: string; host?: string } {
  if (text.includes('@')) return { guest: text };
  return /^[0-9a-z]{26}$/i.test(text) ? { task: text.toUpperCase() } : { host: text || undefined };
}

export function GuestRuns(): ReactNode {
  const [{ ran = '' }, change] = useQueryParams();
  const paging = usePaging('runs');
  const runs = api.useQuery(
    'get',
    '/v1/guest-runs',
    { params: { query: { ...interpret(ran.trim()), ...paging.query } } },
    { placeholderData: keepPreviousData, ...POLL },
  );

  return (
    <Panel flush title={t.title}>
      <div className="toolbar">
        <Input.Search
          aria-label={t.search}
          placeholder={t.search}
          defaultValue={ran}
          onSearch={(text) => change({ ran: text })}
        />
      </div>
      <DataTable<Schema['GuestRunView']>
        label={t.title}
        query={runs}
        paging={paging}
        rowKey={({ task, fence, started_at }) => `${task} ${fence ?? started_at}`}
        empty={<Notice title={t.empty} />}
        columns={[
          { title: t.guest, cell: ({ guest }) => <span className="mono">{guest}</span> },
          { title: t.task, cell: ({ task }) => <span className="mono">{task}</span> },
          { title: common.pool, secondary: true, cell: ({ pool }) => pool },
          { title: t.hosts, wrap: true, cell: ({ hosts }) => hosts.join(', ') },
          { title: t.started, cell: (run) => <Time value={run.started_at} /> },
          { title: t.ended, secondary: true, cell: (run) => <Time value={run.ended_at} /> },
        ]}
      />
    </Panel>
  );
}
