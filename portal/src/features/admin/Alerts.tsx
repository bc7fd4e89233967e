import { CheckCircleOutlined } from '@ant-design/icons';
import { keepPreviousData } from '@tanstack/react-query';
import { Button, Segmented } from 'antd';
import type { ReactNode } from 'react';
import { Link } from 'react-router';
import { choices } from '@/api/choices';
import { api, http, POLL, type Schema } from '@/api/client';
import { useAccess, type Permission } from '@/api/session';
import { language, texts } from '@/i18n';
import { ALERT_KINDS, alertKind, chineseStep, chineseSummary } from '@/i18n/alerts';
import { common } from '@/i18n/common';
import { useAction } from '@/ui/actions';
import { DataTable } from '@/ui/DataTable';
import { DialogButton } from '@/ui/Dialog';
import { enumeration } from '@/ui/enumeration';
import { SelectFilter } from '@/ui/filters';
import { dateTime, number } from '@/ui/format';
import { NodeDetail } from '@/ui/NodeDetail';
import { Facts, Page, Panel } from '@/ui/Page';
import { actionsColumn, IN_ROW } from '@/ui/rowActions';
import { Notice } from '@/ui/states';
import { Status } from '@/ui/Status';
import { Time } from '@/ui/Time';
import { usePaging, useQueryParams } from '@/ui/url';
import { AffectedTasks } from './AffectedTasks';
import { Described, NodeText, UserLink } from './parts';

const t = texts({
  title: ['Alerts', '告警'],
  about: [
    'Events that someone should look at. If an acknowledged one happens again, a new alert is raised. Alerts about health close by themselves.',
    '需要有人关注的事件。已确认的事件再次发生时，会产生新的告警。健康类告警在故障消除后自动关闭。',
  ],
  alert: ['Alert', '告警'],
  kind: ['Kind', '类型'],
  count: ['Events', '次数'],
  first: ['First event', '首次发生'],
  last: ['Latest event', '最近发生'],
  next: ['What to do', '处理建议'],
  address: ['Client address', '客户端地址'],
  token: ['Token', '令牌'],
  acknowledge: ['Acknowledge', '确认'],
  acknowledgedBy: ['Acknowledged by', '确认人'],
  acknowledgedAt: ['Acknowledged at', '确认时间'],
  audit: ['See the audit log', '查看审计日志'],
  removeTitle: ['Remove this alert?', '删除该告警？'],
  removeEffect: [
    'This cannot be undone. The audit log keeps the calls that caused it.',
    '此操作无法撤销。触发告警的调用仍保留在审计日志中。',
  ],
  closed: ['Closed', '已恢复'],
  deliveryError: ['Webhook error', 'Webhook 错误'],
  test: ['Test the webhook', '测试 Webhook'],
  calm: ['No open alerts', '没有待处理的告警'],
  empty: ['No alerts', '暂无告警'],
  removed: ['The alert is removed', '告警已删除'],
  acknowledged: ['The alert is acknowledged', '告警已确认'],
  tested: ['A test alert is raised', '已发出测试告警'],
});

const states = enumeration({ open: ['Open', '待处理', 'danger'], acknowledged: ['Acknowledged', '已确认'] });

const deliveries = enumeration({
  pending: ['Being sent', '发送中', 'accent'],
  delivered: ['Delivered', '已送达', 'success'],
  failed: ['Not delivered', '发送失败', 'danger'],
});

/** The page on which to deal with an alert, by the first word of its kind. */
const PAGES: [word: string, path: string, needs: Permission][] = [
  ['budget', '/billing/budgets', 'cost'],
  ['invoice', '/billing/invoices?state=overdue', 'cost'],
  ['statement', '/billing/statements?state=disputed', 'cost'],
  ['credit', '/supply/credit', 'inspect'],
  ['region', '/admin/members', 'inspect'],
  ['quorum', '/admin/members', 'inspect'],
  ['vote', '/admin/members?tab=votes', 'catalog'],
  ['voting', '/admin/members', 'catalog'],
  ['partner', '/supply/partners', 'partners'],
];

function Title({ kind }: { kind: string }): ReactNode {
  const { can } = useAccess();
  const [, path] = PAGES.find(([word, , needs]) => kind.startsWith(`${word}_`) && can(needs)) ?? [];
  return <strong>{path ? <Link to={path}>{alertKind(kind)}</Link> : alertKind(kind)}</strong>;
}

type Alert = Schema['AlertDetails'];

function Summary({ alert }: { alert: Alert }): ReactNode {
  const facts = language.get() === 'zh' && chineseSummary(alert);
  return (
    <>
      {facts && `${facts}。`}
      <NodeText text={alert.summary} />
    </>
  );
}

function Details({ alert }: { alert: Alert }): ReactNode {
  const { can } = useAccess();
  const { user, address, token } = alert;
  const trail: Record<string, string> | undefined = address ? { address } : user ? { principal: user } : undefined;
  return (
    <div className="stack alert-details">
      <div>
        <small className="muted">{t.next}</small>
        {language.get() === 'zh' && <div>{chineseStep(alert.kind)}</div>}
        <NodeDetail>
          <NodeText text={alert.next_step} />
        </NodeDetail>
      </div>
      <AffectedTasks tasks={alert.tasks} />
      <Facts
        items={[
          [t.first, dateTime(alert.first_at)],
          [t.last, dateTime(alert.last_at)],
          [common.user, user && <UserLink name={user} />],
          [t.address, address],
          [t.token, token && <code>{token}</code>],
          [t.acknowledgedBy, alert.acknowledged_by],
          [t.acknowledgedAt, alert.acknowledged_by && alert.acknowledged_at && dateTime(alert.acknowledged_at)],
          [t.closed, alert.closed_at && dateTime(alert.closed_at)],
          ['Webhook', alert.delivery && deliveries.status(alert.delivery)],
          [t.deliveryError, alert.delivery_error && <NodeText text={alert.delivery_error} />],
        ]}
      />
      {trail && can('audit') && <Link to={`/admin/audit?${new URLSearchParams(trail)}`}>{t.audit}</Link>}
    </div>
  );
}

function Actions({ alert: { id, state } }: { alert: Alert }): ReactNode {
  const params = { path: { id } };
  const acknowledge = useAction(() => http.POST('/v1/alerts/{id}/acknowledge', { params }), t.acknowledged);
  return state === 'open' ? (
    <Button {...IN_ROW} loading={acknowledge.pending} onClick={() => acknowledge.run()}>
      {t.acknowledge}
    </Button>
  ) : (
    <DialogButton
      danger
      label={common.remove}
      title={t.removeTitle}
      description={t.removeEffect}
      button={IN_ROW}
      done={t.removed}
      onSubmit={() => http.DELETE('/v1/alerts/{id}', { params })}
    />
  );
}

export default function Alerts(): ReactNode {
  const [params, change] = useQueryParams();
  const test = useAction(() => http.POST('/v1/alerts:test', { body: { webhook: 'alerts' } }), t.tested);
  const paging = usePaging();
  const state = params.state === 'all' ? undefined : (states.parse(params.state) ?? 'open');
  const query = { state, kind: params.kind, ...paging.query };
  const alerts = api.useQuery(
    'get',
    '/v1/alerts',
    { params: { query } },
    { placeholderData: keepPreviousData, ...POLL },
  );
  return (
    <Page
      title={t.title}
      description={t.about}
      actions={
        <Button loading={test.pending} onClick={() => test.run()}>
          {t.test}
        </Button>
      }
    >
      <Panel flush>
        <div className="toolbar">
          <Segmented
            aria-label={common.state}
            options={[...states.options(), { value: 'all', label: common.all }]}
            value={state ?? 'all'}
            onChange={(value) => change({ state: value })}
          />
          <SelectFilter name="kind" label={t.kind} options={choices(Object.keys(ALERT_KINDS), alertKind)} />
        </div>
        <DataTable<Alert>
          label={t.title}
          query={alerts}
          paging={paging}
          rowKey={({ id }) => id}
          empty={
            state === 'open' ? (
              <Notice tone="success" icon={<CheckCircleOutlined />} title={t.calm} />
            ) : (
              <Notice title={t.empty} />
            )
          }
          expandable={{
            columnTitle: <span className="visually-hidden">{common.details}</span>,
            expandedRowRender: (alert) => <Details alert={alert} />,
          }}
          columns={[
            {
              title: t.alert,
              wrap: true,
              cell: (alert) => (
                <Described note={<Summary alert={alert} />}>
                  <Title kind={alert.kind} />
                </Described>
              ),
            },
            !state && {
              title: common.state,
              secondary: true,
              cell: (alert) =>
                alert.closed_at ? <Status tone="success">{t.closed}</Status> : states.status(alert.state),
            },
            { title: t.count, align: 'right', secondary: true, cell: ({ count }) => number(count) },
            { title: t.last, secondary: true, cell: ({ last_at }) => <Time value={last_at} /> },
            actionsColumn((alert) => <Actions alert={alert} />),
          ]}
        />
      </Panel>
    </Page>
  );
}
