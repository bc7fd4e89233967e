/** The first tab of an array: how many elements are in each state, and those that have been submitted. */

import { keepPreviousData } from '@tanstack/react-query';
import type { ReactNode } from 'react';
import { Link } from 'react-router';
import { api, type Schema } from '@/api/client';
import { useNames } from '@/features/resources/codes';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { reasonTitle } from '@/i18n/reasons';
import { DataTable } from '@/ui/DataTable';
import { SelectFilter } from '@/ui/filters';
import { number } from '@/ui/format';
import { Panel, Stat } from '@/ui/Page';
import { Notice } from '@/ui/states';
import { usePaging, useQueryParams } from '@/ui/url';
import { costColumns, resultColumns, Sums, whileRunning, type Run } from '../list/runs';
import { nameOf, stateLabel, taskPath, TaskStatus, type Task } from '../task';
import { About, Program } from './Summary';
import { Timeline } from './Timeline';

const t = texts({
  elements: ['Elements', '子任务'],
  atOnce: [(count: number) => `At most ${count} at once`, (count: number) => `最多同时运行 ${count} 个`],
  own: ['Each has its own logs, outputs and cost.', '每个子任务有各自的日志、输出和费用。'],
  none: ['No such element has been submitted', '没有符合条件的已提交子任务'],
});

interface ArrayProps {
  task: Task;
  array: Schema['ArrayView'];
}

function Elements({ task, array }: ArrayProps): ReactNode {
  const [{ state, order }] = useQueryParams();
  const chipName = useNames('chips');
  const paging = usePaging();
  const query = { array: task.id, state, order_by: order, ...paging.query };
  const options = { placeholderData: keepPreviousData, ...whileRunning };
  const list = api.useQuery('get', '/v1/tasks:table', { params: { query } }, options);
  const states = Object.keys(array.states).map((value) => ({ value, label: stateLabel(value) }));
  return (
    <Panel
      flush
      title={t.elements}
      description={t.own}
      actions={<SelectFilter name="state" label={common.state} options={states} />}
    >
      <DataTable<Run>
        label={t.elements}
        query={list}
        paging={paging}
        rowKey={({ id }) => id}
        empty={<Notice title={t.none} />}
        columns={[
          {
            title: common.name,
            orderBy: 'index',
            cell: (element) => <Link to={taskPath(element.id)}>{nameOf(element)}</Link>,
          },
          {
            title: common.state,
            wrap: true,
            cell: (element) => (
              <>
                <TaskStatus task={element} />{' '}
                {element.reason && <small className="muted">{reasonTitle(element.reason.code)}</small>}
              </>
            ),
          },
          ...resultColumns(list.data?.items ?? []),
          ...costColumns(chipName),
        ]}
      />
      <Sums table={list.data} />
    </Panel>
  );
}

export function ArraySummary({ task, array }: ArrayProps): ReactNode {
  return (
    <>
      <div className="stats">
        <Stat label={t.elements} value={number(array.total)} note={t.atOnce(array.concurrency)} />
        {Object.entries(array.states).map(([state, count]) => (
          <Stat key={state} label={stateLabel(state)} value={number(count)} />
        ))}
      </div>
      <Elements task={task} array={array} />
      <div className="with-aside">
        <div className="stack">
          <Program task={task} />
          <Timeline task={task} />
        </div>
        <About task={task} />
      </div>
    </>
  );
}
