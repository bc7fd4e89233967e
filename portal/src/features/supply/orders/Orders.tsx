/** The work-order board, the list of all orders, and the time that their steps take. */

import { keepPreviousData, useQuery } from '@tanstack/react-query';
import type { ReactNode } from 'react';
import { Link } from 'react-router';
import { api, http, POLL } from '@/api/client';
import { allPages } from '@/api/lists';
import { useAccess } from '@/api/session';
import { labels, texts } from '@/i18n';
import { common } from '@/i18n/common';
import { DataTable } from '@/ui/DataTable';
import { SelectFilter } from '@/ui/filters';
import { duration, MISSING, number } from '@/ui/format';
import { Page, Panel } from '@/ui/Page';
import { Loaded, Notice } from '@/ui/states';
import { Time } from '@/ui/Time';
import { usePaging, useQueryParams } from '@/ui/url';
import { UrlTabs } from '@/ui/UrlTabs';
import { words } from '../shared';
import {
  Flags,
  hardware,
  kindLabel,
  KINDS,
  orderPath,
  OrderState,
  STATE_TONES,
  stateLabel,
  type Order,
} from './labels';
import { Templates } from './Templates';

const t = texts({
  title: ['Work orders', '工单'],
  description: ['What people must do for pools that have no API.', '没有 API 的资源池所需的人工处理事项。'],
  board: ['Board', '看板'],
  list: ['All orders', '全部工单'],
  times: ['Time per step', '各环节耗时'],
  templates: ['Templates', '模板'],
  order: ['Order', '工单'],
  assignee: ['Assignee', '处理人'],
  opened: ['Opened', '创建时间'],
  promised: ['Promised', '承诺交付'],
  due: ['Due', '截止'],
  nothing: ['Nothing here', '暂无'],
  more: [(count: number) => `and ${count} more`, (count: number) => `另有 ${count} 个`],
  none: ['No work orders', '没有工单'],
  noneHelp: [
    'An order opens when a task or a machine is placed in a pool with the backend manual.',
    '任务或主机被调度到后端为 manual 的资源池时，会自动创建工单。',
  ],
  step: ['Step', '环节'],
  count: ['Orders', '工单数'],
  scripted: ['Scripted', '脚本处理'],
  median: ['Median', '中位数'],
  p90: ['90th percentile', '90 分位'],
  longest: ['Longest', '最长'],
});

const laneLabel = labels({
  approval: ['Awaiting approval', '待审批'],
  waiting: ['To do', '待处理'],
  working: ['In progress', '处理中'],
  using: ['In use', '使用中'],
  ended: ['Recently ended', '最近结束'],
});

const stepLabel = labels({
  approval: ['Approval', '审批'],
  pickup: ['Pickup', '认领'],
  work: ['Work', '处理'],
  lead_time: ['Whole lead time', '总交付时间'],
  use: ['Use', '使用'],
});

const LANES: Record<string, Order['state'][]> = {
  approval: ['awaiting_approval'],
  waiting: ['open', 'assigned'],
  working: ['in_progress'],
  using: ['running', 'ready'],
};
const CARDS_MAX = 30;

function Lane({ name, orders }: { name: string; orders: Order[] }): ReactNode {
  return (
    <section aria-label={laneLabel(name)}>
      <h2>
        {laneLabel(name)} <span className="muted">{orders.length}</span>
      </h2>
      {orders.slice(0, CARDS_MAX).map((order) => {
        const { ready_at: ready, ended_at: ended } = order.times;
        return (
          <Link key={order.id} className="order-card" to={orderPath(order)}>
            <strong>{kindLabel(order.kind)}</strong>
            <span>
              {order.pool} / {order.class}
            </span>
            <small className="muted">{hardware(order)}</small>
            <small className="muted">
              {!ready && !ended && `${order.promised_at ? t.promised : t.due} `}
              <Time value={ended ?? ready ?? order.promised_at ?? order.due_at} />
              {order.assignee && ` · ${order.assignee}`}
            </small>
            <span className="row">
              {ended && <OrderState order={order} />}
              <Flags order={order} />
            </span>
          </Link>
        );
      })}
      {orders.length === 0 && <small className="muted">{t.nothing}</small>}
      {orders.length > CARDS_MAX && <Link to="?tab=list">{t.more(orders.length - CARDS_MAX)}</Link>}
    </section>
  );
}

function Board(): ReactNode {
  const open = useQuery({
    queryKey: ['all', '/v1/orders'],
    queryFn: () => allPages((page) => http.GET('/v1/orders', { params: { query: { ...page, open: true } } })),
    ...POLL,
  });
  const ended = api.useQuery('get', '/v1/orders', { params: { query: { open: false, limit: 5 } } }, POLL).data?.items;
  return (
    <Loaded query={open}>
      {(orders) =>
        orders.length === 0 && ended?.length === 0 ? (
          <Panel>
            <Notice title={t.none}>{t.noneHelp}</Notice>
          </Panel>
        ) : (
          <div className="board">
            {Object.entries(LANES).map(([name, states]) => (
              <Lane
                key={name}
                name={name}
                orders={orders
                  .filter((order) => states.includes(order.state))
                  .sort((a, b) => a.due_at.localeCompare(b.due_at))}
              />
            ))}
            <Lane name="ended" orders={ended ?? []} />
          </div>
        )
      }
    </Loaded>
  );
}

function List(): ReactNode {
  const [{ state, kind, subject }] = useQueryParams();
  const paging = usePaging();
  const states = Object.keys(STATE_TONES) as Order['state'][];
  const filters = { state: states.find((one) => one === state), kind: KINDS.find((one) => one === kind), subject };
  const query = api.useQuery(
    'get',
    '/v1/orders',
    { params: { query: { ...paging.query, ...filters } } },
    { ...POLL, placeholderData: keepPreviousData },
  );
  return (
    <Panel flush>
      <div className="toolbar">
        <SelectFilter
          name="state"
          label={common.state}
          options={states.map((value) => ({ value, label: stateLabel(value) }))}
        />
        <SelectFilter
          name="kind"
          label={words.kind}
          options={KINDS.map((value) => ({ value, label: kindLabel(value) }))}
        />
      </div>
      <DataTable
        label={t.list}
        query={query}
        paging={paging}
        rowKey={(order) => order.id}
        empty={<Notice title={t.none}>{t.noneHelp}</Notice>}
        columns={[
          {
            title: t.order,
            cell: (order) => (
              <Link className="mono" to={orderPath(order)}>
                {order.id}
              </Link>
            ),
          },
          { title: words.kind, cell: (order) => kindLabel(order.kind) },
          {
            title: common.state,
            cell: (order) => (
              <span className="row">
                <OrderState order={order} />
                <Flags order={order} />
              </span>
            ),
          },
          {
            title: common.pool,
            cell: (order) => (
              <span className="two-lines">
                {order.pool}
                <small className="muted">{hardware(order)}</small>
              </span>
            ),
          },
          { title: words.partner, secondary: true, cell: (order) => order.partner ?? MISSING },
          { title: t.assignee, cell: (order) => order.assignee ?? MISSING },
          { title: t.opened, cell: (order) => <Time value={order.times.opened_at} /> },
        ]}
      />
    </Panel>
  );
}

function Times(): ReactNode {
  return (
    <Panel flush>
      <DataTable
        label={t.times}
        query={api.useQuery('get', '/v1/reports/orders')}
        rowKey={(row) => [row.partner, row.pool, row.kind, row.step].join('/')}
        empty={<Notice title={t.none}>{t.noneHelp}</Notice>}
        columns={[
          { title: common.pool, cell: (row) => row.pool },
          { title: words.partner, secondary: true, cell: (row) => row.partner ?? MISSING },
          { title: words.kind, cell: (row) => kindLabel(row.kind) },
          { title: t.step, cell: (row) => stepLabel(row.step) },
          { title: t.count, align: 'right', cell: (row) => number(row.count) },
          { title: t.scripted, align: 'right', secondary: true, cell: (row) => number(row.scripted) },
          { title: t.median, align: 'right', cell: (row) => duration(row.median_s * 1000) },
          { title: t.p90, align: 'right', cell: (row) => duration(row.p90_s * 1000) },
          { title: t.longest, align: 'right', cell: (row) => duration(row.max_s * 1000) },
        ]}
      />
    </Panel>
  );
}

export default function Orders(): ReactNode {
  const { can } = useAccess();
  return (
    <Page title={t.title} description={t.description}>
      <UrlTabs
        tabs={[
          { key: 'board', label: t.board, children: <Board /> },
          { key: 'list', label: t.list, children: <List /> },
          can('supply') && { key: 'times', label: t.times, children: <Times /> },
          can('inspect') && { key: 'templates', label: t.templates, children: <Templates /> },
        ]}
      />
    </Page>
  );
}
