import { PlusOutlined } from '@ant-design/icons';
import { keepPreviousData } from '@tanstack/react-query';
import { Button } from 'antd';
import { useMemo, useState, type ReactNode } from 'react';
import { Link, useNavigate } from 'react-router';
import { api } from '@/api/client';
import { useAccess } from '@/api/session';
import { Attention } from '@/features/overview/Attention';
import { FUNDS } from '@/features/overview/concerns';
import { useNames } from '@/features/resources/codes';
import { labels, texts } from '@/i18n';
import { common } from '@/i18n/common';
import { reasonTitle } from '@/i18n/reasons';
import { DataTable, type Column } from '@/ui/DataTable';
import { SearchFilter, SelectFilter } from '@/ui/filters';
import { MISSING } from '@/ui/format';
import { Page, Panel } from '@/ui/Page';
import { Notice } from '@/ui/states';
import { Time } from '@/ui/Time';
import { usePaging, useQueryParams } from '@/ui/url';
import { detailOf } from '../advice';
import { mayCancel, mayRerun } from '../commands';
import { PartsSwitch, useHidesParts } from '../parts';
import { elementCounts, nameOf, taskPath, TaskStatus, type Task } from '../task';
import { useProjects, useRegions } from '../choices';
import { BulkButton, BulkDialog, type Verb } from './BulkAction';
import './list.css';
import { ReasonDrawer } from './ReasonDrawer';
import { costColumns, resultColumns, Sums, whileRunning, type Run } from './runs';
import { StateFilter } from './StateFilter';

const t = texts({
  title: ['Runs', '任务'],
  create: ['New task', '新建任务'],
  search: ['Search by name or id', '按名称或 ID 搜索'],
  submitted: ['Submitted', '提交时间'],
  compare: ['Compare results', '对比结果'],
  none: ['No tasks yet', '还没有任务'],
  noneHint: ['Tasks that are submitted to this region appear here.', '提交到本区域的任务将显示在这里。'],
  noMatch: ['No task matches these filters', '没有符合条件的任务'],
  clear: ['Clear filters', '清除筛选'],
  onlyParts: ['Only builds and replicas match', '只有环境构建和服务副本符合条件'],
  hidden: [
    (count: number) => `Hidden builds and replicas: ${count}`,
    (count: number) => `已隐藏 ${count} 个环境构建和服务副本`,
  ],
  shown: ['Builds and replicas are included', '已包含环境构建和服务副本'],
  mine: ['Mine', '我提交的'],
  selected: [(count: number) => `${count} selected`, (count: number) => `已选 ${count} 个`],
  select: [(name: string) => `Select ${name}`, (name: string) => `选择 ${name}`],
  selectAll: ['Select all on this page', '选择本页全部'],
  unselect: ['Clear selection', '取消选择'],
});

const HOURS = new Map([
  ['1h', 1],
  ['24h', 24],
  ['7d', 168],
  ['30d', 720],
]);
const periodLabel = labels({
  '1h': ['Last hour', '最近 1 小时'],
  '24h': ['Last 24 hours', '最近 24 小时'],
  '7d': ['Last 7 days', '最近 7 天'],
  '30d': ['Last 30 days', '最近 30 天'],
});

function leadingColumns(explain: (task: Task) => void): Column<Run>[] {
  return [
    {
      title: common.name,
      orderBy: 'name',
      cell: (task) => (
        <Link className="truncate task-name" to={taskPath(task.id)} title={task.name}>
          {nameOf(task)}
        </Link>
      ),
    },
    {
      title: common.state,
      orderBy: 'state',
      cell: (task) => (
        <span className="task-state">
          <TaskStatus task={task} />
          {task.array && <small className="muted">{elementCounts(task.array)}</small>}
          {task.reason && task.state !== 'cancelled' && (
            <button
              type="button"
              className="truncate"
              aria-haspopup="dialog"
              title={detailOf(task.reason)}
              onClick={() => explain(task)}
            >
              {reasonTitle(task.reason.code)}
            </button>
          )}
        </span>
      ),
    },
  ];
}

function originColumns(): Column<Run>[] {
  return [
    { title: common.region, secondary: true, cell: (task) => task.place?.region ?? MISSING },
    {
      title: common.user,
      secondary: true,
      cell: (task) => (
        <span className="two-lines">
          {task.principal} <small className="muted">{task.project}</small>
        </span>
      ),
    },
    {
      title: t.submitted,
      orderBy: 'submitted',
      align: 'right',
      secondary: true,
      cell: (task) => <Time value={task.submitted_at} />,
    },
  ];
}

export default function TaskList(): ReactNode {
  const access = useAccess();
  const navigate = useNavigate();
  const [{ q, project, region, user, since, state, order, compare }, change] = useQueryParams();
  const paging = usePaging();
  const chipName = useNames('chips');
  const [projects, regions] = [useProjects('view'), useRegions()];
  const [explained, setExplained] = useState<string>();
  const [selection, setSelection] = useState<Task[]>([]);
  const [bulk, setBulk] = useState<{ verb: Verb; tasks: Task[] }>();

  const after = useMemo(() => {
    const hours = HOURS.get(since ?? '');
    return hours ? new Date(Date.now() - hours * 3_600_000).toISOString() : undefined;
  }, [since]);
  const filter = { q: q?.trim() || undefined, project, region, principal: user, submitted_after: after };
  const options = { placeholderData: keepPreviousData };
  // A search may be for a build or a replica.
  const hidesParts = useHidesParts() && !filter.q;
  const query = { ...filter, state, order_by: order, parts: !hidesParts, ...paging.query };
  const list = api.useQuery('get', '/v1/tasks:table', { params: { query } }, { ...options, ...whileRunning });
  const counts = api.useQuery('get', '/v1/tasks:counts', { params: { query: filter } }, options);

  // A selected task stays selected when newer ones push it off the page.
  const selected = selection.map((task) => list.data?.items.find(({ id }) => id === task.id) ?? task);
  const targets = {
    cancel: selected.filter((task) => mayCancel(access, task)),
    rerun: selected.filter((task) => mayRerun(access, task)),
  };
  const unselect = (tasks: Task[]): void =>
    setSelection((all) => all.filter(({ id }) => !tasks.some((task) => task.id === id)));

  const create = access.canAnywhere('submit') && (
    <Button
      type="primary"
      icon={<PlusOutlined aria-hidden />}
      onClick={() => void navigate(project ? `/tasks/new?project=${encodeURIComponent(project)}` : '/tasks/new')}
    >
      {t.create}
    </Button>
  );
  const empty = [q, project, region, user, since, state, paging.query.page_token].some(Boolean) ? (
    <Notice title={t.noMatch} action={<Button onClick={() => void navigate('/tasks')}>{t.clear}</Button>} />
  ) : (
    <Notice title={t.none}>{t.noneHint}</Notice>
  );
  const named = (names: string[]) => names.map((value) => ({ value, label: value }));

  return (
    <Page title={t.title} actions={create}>
      {!access.isStaff && <Attention among={FUNDS} />}
      <Panel flush>
        <StateFilter counts={counts.data} />
        <div className="toolbar">
          <SearchFilter name="q" label={t.search} />
          <SelectFilter name="project" label={common.project} options={named(projects.data ?? [])} />
          <SelectFilter name="region" label={common.region} options={named(regions)} />
          <SelectFilter
            name="since"
            label={t.submitted}
            options={[...HOURS.keys()].map((value) => ({ value, label: periodLabel(value) }))}
          />
          <Button
            color={user ? 'primary' : 'default'}
            variant={user ? 'filled' : 'outlined'}
            aria-pressed={Boolean(user)}
            onClick={() => change({ user: user ? null : access.user })}
          >
            {user && user !== access.user ? user : t.mine}
          </Button>
          <Button
            color={compare ? 'primary' : 'default'}
            variant={compare ? 'filled' : 'outlined'}
            aria-pressed={Boolean(compare)}
            onClick={() => change({ compare: compare ? null : 'yes' })}
          >
            {t.compare}
          </Button>
        </div>
        <DataTable<Run>
          label={t.title}
          query={list}
          paging={paging}
          rowKey={(task) => task.id}
          columns={[
            ...leadingColumns((task) => setExplained(task.id)),
            ...costColumns(chipName),
            ...(compare ? resultColumns(list.data?.items ?? []) : originColumns()),
          ]}
          empty={list.data?.hidden ? <Notice title={t.onlyParts} /> : empty}
          rowSelection={
            access.canAnywhere('cancel') || access.canAnywhere('submit')
              ? {
                  selectedRowKeys: selected.map(({ id }) => id),
                  preserveSelectedRowKeys: true,
                  columnWidth: 40,
                  onChange: (_keys, tasks) => setSelection(tasks),
                  getTitleCheckboxProps: () => ({ 'aria-label': t.selectAll }),
                  getCheckboxProps: (task) => ({ 'aria-label': t.select(task.name) }),
                }
              : undefined
          }
        />
        <Sums table={list.data} />
        <PartsSwitch hidden={list.data?.hidden} hiddenText={t.hidden} shownText={t.shown} />
      </Panel>
      {selected.length > 0 && (
        <div className="row selection-bar">
          <strong role="status">{t.selected(selected.length)}</strong>
          {(['rerun', 'cancel'] as const).map((verb) => (
            <BulkButton
              key={verb}
              verb={verb}
              count={targets[verb].length}
              onClick={() => setBulk({ verb, tasks: targets[verb] })}
            />
          ))}
          <Button type="text" onClick={() => setSelection([])}>
            {t.unselect}
          </Button>
        </div>
      )}
      {bulk && <BulkDialog {...bulk} onDone={unselect} onClose={() => setBulk(undefined)} />}
      {explained && <ReasonDrawer id={explained} onClose={() => setExplained(undefined)} />}
    </Page>
  );
}
