/** What a month's money was spent on, by job, by user or by project. */

import { useQuery, type UseQueryResult } from '@tanstack/react-query';
import { Segmented } from 'antd';
import type { ReactNode } from 'react';
import { Link, useLocation } from 'react-router';
import { choices, useProjectNames, type Choice } from '@/api/choices';
import { api, body, http, type Schema } from '@/api/client';
import { allPages } from '@/api/lists';
import { useAccess } from '@/api/session';
import { Projects } from '@/features/overview/Projects';
import { arrayNameOf, taskPath } from '@/features/tasks/task';
import { labels, pick, texts } from '@/i18n';
import { common } from '@/i18n/common';
import { Rows, type Column } from '@/ui/DataTable';
import { enumeration } from '@/ui/enumeration';
import { SelectFilter } from '@/ui/filters';
import { duration, MISSING, number, percent } from '@/ui/format';
import { Meter, Page, Panel, Stat } from '@/ui/Page';
import { Loaded, Notice } from '@/ui/states';
import { useQueryParams } from '@/ui/url';
import { Totals } from './amounts';
import { exact, rounded } from './currency';
import { monthAgo, monthName, monthOptions } from './months';
import { billing } from './section';

type Item = Schema['SpendingItem'];
type Spending = Schema['SpendingView'];
type Grouping = 'job' | 'user' | 'project';

const t = texts({
  title: ['Cost', '费用'],
  about: [
    'Before tax and rebates. What is still running counts with its cost so far.',
    '不含税费和返利。仍在运行的按目前的费用计入。',
  ],
  month: ['Month', '月份'],
  by: ['Group by', '分组'],
  own: ['Yours', '我的费用'],
  job: ['Job', '任务'],
  builds: ['Environment builds', '运行环境构建'],
  time: ['Duration', '运行时长'],
  chipHours: ['Chip-hours', '卡时'],
  share: ['Share', '占比'],
  empty: ['Nothing was charged in this month', '该月没有费用'],
  more: ['More:', '更多：'],
});

const groupings = enumeration<Grouping>({
  job: ['By job', '按任务'],
  user: ['By user', '按用户'],
  project: ['By project', '按项目'],
});

const kindLabel = labels({
  task: ['Run', '任务'],
  array: ['Sweep', '批量任务'],
  service: ['Service', '服务'],
  workspace: ['Workspace', '工作空间'],
  machine: ['Machine', '主机'],
  reservation: ['Reservation', '预留'],
  volume: ['Storage', '存储'],
});

/** A service or a workspace may be gone, so its link leads to the list. */
const LISTS: Partial<Record<string, string>> = { service: '/tasks/services', workspace: '/tasks/workspaces' };

/** The pages of billing that a submitter's menu leaves out. */
const MORE = ['', '/budgets', '/prepaid', '/approvals', '/bookings', '/receipts'].map((page) => `/billing${page}`);

const REFRESH_MS = 30_000;
const HOUR_MS = 3_600_000;

interface Selection {
  month?: string;
  project?: string;
  user?: string;
  group_by: Grouping;
}

async function readMonth(selection: Selection): Promise<Spending> {
  const read = (page: { month?: string; limit: number; page_token?: string }): Promise<Spending> =>
    body(http.GET('/v1/costs', { params: { query: { ...selection, ...page } } }));

  const first = await read({ limit: 1000 });
  const second = first.next_page_token;
  if (!second) return first;

  // The month may end between two pages.
  const rest = await allPages(async ({ limit, page_token }) => ({
    data: await read({ month: first.month, limit, page_token: page_token ?? second }),
  }));
  return { ...first, items: [...first.items, ...rest] };
}

/** Has the next month once it has charges, as after a provider has closed the present one early. */
function useMonthOptions(): Choice[] {
  const query = { month: monthAgo(-1), limit: 1 };
  const next = api.useQuery('get', '/v1/costs', { params: { query } }, { refetchInterval: REFRESH_MS }).data;
  return [...choices(next?.total ? [next.month] : [], monthName), ...monthOptions()];
}

function useMonth(selection: Selection): UseQueryResult<Spending> {
  return useQuery({
    queryKey: ['spending', selection],
    queryFn: () => readMonth(selection),
    refetchInterval: REFRESH_MS,
  });
}

function pathOf({ kind, id, project }: Item): string | undefined {
  if (id && ['task', 'array'].includes(kind)) return taskPath(id);
  return LISTS[kind] && `${LISTS[kind]}?${new URLSearchParams({ project })}`;
}

function nameOf({ kind, name, id }: Item): string {
  // A sweep's item has the name of one of its elements.
  if (kind === 'array' && name) return arrayNameOf({ name });
  return name ?? id ?? kindLabel(kind);
}

function Job({ item }: { item: Item }): ReactNode {
  const { can } = useAccess();
  const isBuilds = item.is_build;
  const name = isBuilds ? t.builds : nameOf(item);
  const path = !isBuilds && can('view', item.project) && pathOf(item);

  return (
    <span className="two-lines cost-name">
      {path ? <Link to={path}>{name}</Link> : name}
      <small className="muted">{isBuilds ? item.project : `${kindLabel(item.kind)} · ${item.project}`}</small>
    </span>
  );
}

/** A user or a project, as a link to its jobs. */
function Spender({ item, by }: { item: Item; by: 'user' | 'project' }): ReactNode {
  const search = new URLSearchParams(useLocation().search);
  const name = item[by];
  if (!name) return MISSING;

  search.set('by', 'job');
  search.set(by, name);
  return <Link to={`?${search}`}>{name}</Link>;
}

function Groups({ spending, by }: { spending: Spending; by: Grouping }): ReactNode {
  // Within each currency, the most expensive stays first.
  const rows = [...spending.items].sort((a, b) => a.cost.currency.localeCompare(b.cost.currency));

  const spender = (field: 'user' | 'project'): Column<Item> => ({
    title: common[field],
    secondary: field !== by,
    cell: (item) => <Spender item={item} by={field} />,
  });
  const share = ({ cost }: Item): ReactNode => {
    const total = spending.totals.find(({ currency }) => currency === cost.currency)?.amount_micro;
    const part = total ? cost.amount_micro / total : 0;
    return (
      <div className="share">
        <Meter share={part} label={t.share} />
        {percent(part)}
      </div>
    );
  };

  return (
    <Rows<Item>
      label={groupings.label(by)}
      rows={rows}
      rowKey={({ project, kind, id, name, user, cost }) =>
        JSON.stringify([project, kind, id, name, user, cost.currency])
      }
      empty={<Notice title={t.empty} />}
      columns={[
        by === 'job' && { title: t.job, cell: (item) => <Job item={item} /> },
        spender(by === 'project' ? 'project' : 'user'),
        by === 'job' && { title: t.time, align: 'right', secondary: true, cell: ({ run_ms }) => duration(run_ms) },
        {
          title: t.chipHours,
          align: 'right',
          secondary: true,
          cell: ({ chip_ms }) => (chip_ms > 0 ? number(chip_ms / HOUR_MS) : MISSING),
        },
        { title: t.share, secondary: true, cell: share },
        {
          title: t.title,
          align: 'right',
          cell: ({ cost: { amount_micro, currency } }) => (
            <span title={exact(amount_micro, currency)}>{rounded(amount_micro, currency)}</span>
          ),
        },
      ]}
    />
  );
}

function MorePages(): ReactNode {
  const access = useAccess();
  const pages = billing.pages.filter(({ path, allowed }) => MORE.includes(path) && allowed(access));

  return (
    <small className="row muted more-pages">
      {t.more}
      {pages.map(({ path, label }) => (
        <Link key={path} to={path}>
          {label && pick(label)}
        </Link>
      ))}
    </small>
  );
}

export default function Cost(): ReactNode {
  const access = useAccess();
  const [{ month, project, user, ...params }, change] = useQueryParams();
  const projects = useProjectNames().filter((name) => access.can('cost', name));
  const by = groupings.parse(params.by) ?? 'job';

  const query = useMonth({ month, project, user, group_by: by });
  const byUser = useMonth({ month, project, group_by: 'user' }).data?.items;
  const users = (byUser ?? []).flatMap((item) => item.user ?? []).sort();
  const own = byUser?.filter((item) => item.user === access.user).map(({ cost }) => cost);

  const total = (label: string, totals?: Spending['totals'], name?: string): ReactNode => (
    <Stat
      label={label}
      value={totals ? <Totals totals={totals} /> : MISSING}
      note={query.data && [monthName(query.data.month), project, name].filter(Boolean).join(' · ')}
    />
  );
  const months = <SelectFilter name="month" label={t.month} options={useMonthOptions()} fallback={query.data?.month} />;

  return (
    <Page title={t.title} description={t.about} actions={months}>
      <div className="stats">
        {total(common.total, query.data?.totals, user)}
        {!user && access.canAnywhere('submit') && total(t.own, own, access.user)}
      </div>
      <Panel flush>
        <div className="toolbar">
          <Segmented
            aria-label={t.by}
            options={groupings.options()}
            value={by}
            onChange={(value) => change({ by: value })}
          />
          <SelectFilter name="project" label={common.project} options={choices(projects)} />
          <SelectFilter name="user" label={common.user} options={choices(users)} />
        </div>
        <Loaded query={query}>{(spending) => <Groups spending={spending} by={by} />}</Loaded>
      </Panel>
      {!access.isStaff && access.canAnywhere('submit') && <Projects />}
      {!access.isStaff && <MorePages />}
    </Page>
  );
}
