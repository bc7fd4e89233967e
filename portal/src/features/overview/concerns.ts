/** What can need a user's attention, who is concerned, and how it is counted. */

import { body, http } from '@/api/client';
import { allPages } from '@/api/lists';
import type { Access } from '@/api/session';
import type { Pair } from '@/i18n';

export interface Concern {
  label: Pair;
  concerns: (access: Access) => boolean;
  /** The page that deals with it. */
  to: (access: Access) => string;
  count: (access: Access) => Promise<number>;
}

const DAY_MS = 86_400_000;

async function counted<Item>(items: Promise<Item[]>, matches: (item: Item) => boolean = () => true): Promise<number> {
  return (await items).filter(matches).length;
}

async function ownTasks(user: string, query: { state: string; submitted_after?: string }): Promise<number> {
  return (
    (await body(http.GET('/v1/tasks:counts', { params: { query: { ...query, principal: user } } }))).states[
      query.state
    ] ?? 0
  );
}

const submits = ({ canAnywhere }: Access): boolean => canAnywhere('submit');
const spends = ({ canAnywhere }: Access): boolean => canAnywhere('cost');
const settles = ({ can }: Access): boolean => can('settle');

/** A submitter has no overview, and sees these above the list of runs. */
export const FUNDS: Concern[] = [
  {
    label: ['Budgets that are low or used up', '即将用尽或已用尽的预算'],
    concerns: spends,
    to: () => '/billing/budgets',
    count: () =>
      counted(
        allPages((query) => http.GET('/v1/budgets', { params: { query } })),
        ({ state }) => state !== 'ok',
      ),
  },
  {
    label: ['Prepaid balances that are low or used up', '即将用尽或已用尽的预付余额'],
    concerns: spends,
    to: () => '/billing/prepaid',
    count: () =>
      counted(
        allPages((query) => http.GET('/v1/prepaid', { params: { query } })),
        ({ state }) => state !== 'ok',
      ),
  },
];

export const CONCERNS: Concern[] = [
  {
    label: ['Your tasks of the last 24 hours that failed', '你最近 24 小时提交且已失败的任务'],
    concerns: submits,
    to: ({ user }) => `/tasks?state=failed&since=24h&user=${encodeURIComponent(user)}`,
    count: ({ user }) =>
      ownTasks(user, { state: 'failed', submitted_after: new Date(Date.now() - DAY_MS).toISOString() }),
  },
  {
    label: ['Your tasks that are waiting', '你正在排队的任务'],
    concerns: submits,
    to: ({ user }) => `/tasks?state=pending&user=${encodeURIComponent(user)}`,
    count: ({ user }) => ownTasks(user, { state: 'pending' }),
  },
  ...FUNDS,
  {
    label: ['Credit notes to decide', '待处理的费用减免申请'],
    concerns: settles,
    to: () => '/billing/credit-notes?state=requested',
    count: ({ region }) =>
      counted(
        allPages((page) => http.GET('/v1/credit-notes', { params: { query: { ...page, state: 'requested' } } })),
        ({ provider }) => provider === region,
      ),
  },
  {
    label: ['Payments to confirm', '待确认到账的款项'],
    concerns: settles,
    to: () => '/billing/payments?state=claimed',
    count: ({ region }) =>
      counted(
        allPages((page) => http.GET('/v1/payments', { params: { query: { ...page, state: 'claimed' } } })),
        ({ payee }) => payee === region,
      ),
  },
  {
    label: ['Overdue invoices', '已逾期的账单'],
    concerns: settles,
    to: () => '/billing/invoices?state=overdue',
    count: () =>
      counted(allPages((page) => http.GET('/v1/invoices', { params: { query: { ...page, state: 'overdue' } } }))),
  },
  {
    label: ['Disputed statements', '有争议的对账单'],
    concerns: settles,
    to: () => '/billing/statements?state=disputed',
    count: () =>
      counted(allPages((page) => http.GET('/v1/statements', { params: { query: { ...page, state: 'disputed' } } }))),
  },
  {
    label: ["Proposals that need this region's vote", '等待本区域投票的提案'],
    concerns: ({ can }) => can('members') && can('catalog'),
    to: () => '/admin/members?tab=votes',
    count: () =>
      counted(
        allPages((query) => http.GET('/v1/proposals', { params: { query } })),
        // A probation ends by itself, unless a vote against has removed its expiry.
        ({ kind, state, can_vote, own_vote, expires_at }) =>
          state === 'open' && can_vote && !own_vote && !(kind === 'probation' && expires_at),
      ),
  },
  {
    label: ['A standby that is not in sync', '未同步的备用节点'],
    concerns: ({ can }) => can('pools') && can('inspect'),
    to: () => '/admin/maintenance',
    count: async () => (['none', 'in_sync'].includes((await body(http.GET('/v1/standby'))).state) ? 0 : 1),
  },
  {
    label: ['Hosts with a fault', '有故障的主机'],
    concerns: ({ can }) => can('pools') && can('inspect'),
    to: () => '/admin/hosts',
    count: () =>
      counted(
        allPages((query) => http.GET('/v1/hosts', { params: { query } })),
        ({ faults }) => faults.some(({ planned }) => !planned),
      ),
  },
  {
    label: ['Elastic pools that get no machines', '无法获取机器的弹性资源池'],
    concerns: ({ can }) => can('pools') && can('inspect'),
    to: () => '/admin/hosts',
    count: async () => (await body(http.GET('/v1/elastic-pools'))).items.filter(({ failures }) => failures > 0).length,
  },
  {
    label: ['Pools that have no price, or soon will', '没有或即将没有价格的资源池'],
    concerns: ({ can }) => can('pools') && can('cost'),
    to: () => '/billing/tariffs',
    count: () =>
      counted(
        allPages((query) => http.GET('/v1/pools', { params: { query } })),
        ({ price_warnings = [] }) =>
          price_warnings.some(({ problem }) => problem === 'unpriced' || problem === 'tariff_ends_soon'),
      ),
  },
  {
    label: ['Work orders to approve or overdue', '待审批或已超时的工单'],
    concerns: ({ can }) => can('supply'),
    to: () => '/supply/orders',
    count: () =>
      counted(
        allPages((page) => http.GET('/v1/orders', { params: { query: { ...page, open: true } } })),
        ({ state }) => state === 'awaiting_approval' || state === 'overdue',
      ),
  },
  {
    label: ['Pool changes to review', '待审核的资源池变更'],
    concerns: ({ can }) => can('pools') && can('supply'),
    to: () => '/supply/pools?tab=submissions',
    count: () =>
      counted(
        allPages((page) => http.GET('/v1/pool-submissions', { params: { query: { ...page, state: 'pending' } } })),
      ),
  },
  {
    label: ['Partners to review', '待审核的合作伙伴'],
    concerns: ({ can }) => can('partners'),
    to: () => '/supply/partners',
    count: () =>
      counted(
        allPages((query) => http.GET('/v1/partners', { params: { query } })),
        ({ state }) => state === 'applied' || state === 'in_review',
      ),
  },
];
