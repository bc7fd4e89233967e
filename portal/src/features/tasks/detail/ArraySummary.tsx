/** The first tab of an array: its elements, compared in a table and a chart. */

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
import { Panel } from '@/ui/Page';
import { Notice } from '@/ui/states';
import { usePaging, useQueryParams } from '@/ui/url';
import { useSpec } from '../document';
import {
  costColumns,
  metricColumns,
  parameterColumn,
  parameterColumns,
  Sums,
  whileRunning,
  type Run,
} from '../list/runs';
import { elementCounts, nameOf, stateLabel, taskPath, TaskStatus, type Task } from '../task';
import { FailureLog } from './FailureLog';
import { MetricChart } from './MetricChart';
import { About, Program } from './Summary';
import { Timeline } from './Timeline';

const t = texts({
  elements: ['Elements', '子任务'],
  atOnce: [(count: number) => `At most ${count} at once`, (count: number) => `最多同时运行 ${count} 个`],
  index: ['No.', '序号'],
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
  const query = { array: task.id, state, order_by: order ?? 'index', ...paging.query };
  const options = { placeholderData: keepPreviousData, ...whileRunning };
  const list = api.useQuery('get', '/v1/tasks:table', { params: { query } }, options);
  const states = Object.keys(array.states).map((value) => ({ value, label: stateLabel(value) }));
  const elements = list.data?.items ?? [];
  const swept = useSpec(task.id).data?.sweep?.map((entry) => entry.replace(/=.*/s, '').trim()) ?? [];
  const isSweep = swept.length > 0;

  // The name of a sweep's element only repeats its values.
  const link = (element: Run): ReactNode => (
    <Link to={taskPath(element.id)} title={nameOf(element)}>
      {isSweep ? `#${element.element?.index}` : nameOf(element)}
    </Link>
  );
  const progress = [elementCounts(array), array.concurrency < array.total && t.atOnce(array.concurrency)];

  return (
    <>
      <Panel
        flush
        title={t.elements}
        description={progress.filter(Boolean).join(' · ')}
        actions={<SelectFilter name="state" label={common.state} options={states} />}
      >
        <DataTable<Run>
          label={t.elements}
          query={list}
          paging={paging}
          rowKey={({ id }) => id}
          empty={<Notice title={t.none} />}
          columns={[
            { title: isSweep ? t.index : common.name, orderBy: 'index', cell: link },
            ...(isSweep ? swept.map(parameterColumn) : parameterColumns(elements)),
            ...metricColumns(elements),
            {
              title: common.state,
              wrap: true,
              cell: (element) => (
                <>
                  <TaskStatus task={element} />{' '}
                  {element.reason && <small className="muted wide-only">{reasonTitle(element.reason.code)}</small>}
                </>
              ),
            },
            ...costColumns(chipName),
          ]}
        />
        <Sums table={list.data} />
      </Panel>
      <MetricChart elements={elements} swept={swept} />
    </>
  );
}

export function ArraySummary({ task, array }: ArrayProps): ReactNode {
  return (
    <>
      <FailureLog task={task} />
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
