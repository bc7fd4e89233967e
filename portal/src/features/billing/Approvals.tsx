/** Requests that wait for a second person, and the amounts above which projects require one. */

import { keepPreviousData } from '@tanstack/react-query';
import { Form, Select } from 'antd';
import type { ReactNode } from 'react';
import { choices, useCurrencies, useProjectNames } from '@/api/choices';
import { api, CREATE_ONLY, http, POLL, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { labels, texts } from '@/i18n';
import { common } from '@/i18n/common';
import { DataTable } from '@/ui/DataTable';
import { DialogButton } from '@/ui/Dialog';
import { enumeration } from '@/ui/enumeration';
import { required } from '@/ui/forms';
import { reached } from '@/ui/outcomes';
import { Page, Panel } from '@/ui/Page';
import { actionsColumn, IN_ROW } from '@/ui/rowActions';
import { Notice } from '@/ui/states';
import { Time } from '@/ui/Time';
import { usePaging } from '@/ui/url';
import { AmountField } from './amounts';
import { rounded } from './currency';
import { CurrencyField } from './CurrencyField';
import { costsInWords } from './Estimate';

const t = texts({
  title: ['Approvals', '审批'],
  about: [
    'Above an amount, a project needs a second person. Once a request is approved, its requester sends it again.',
    '超过一定金额的请求需要另一人审批。获批后，由申请人再次提交。',
  ],
  what: ['Request', '申请内容'],
  cost: ['At most', '最高费用'],
  requested: ['Requested', '申请时间'],
  approve: ['Approve', '批准'],
  reject: ['Reject', '驳回'],
  withdraw: ['Withdraw', '撤回'],
  none: ['Nothing has needed an approval', '暂无审批申请'],
  thresholds: ['Amounts that need an approval', '需要审批的金额'],
  above: ['Above', '超过'],
  require: ['Require approval', '设置审批金额'],
  requireEffect: [
    'What has no end counts with 30 days. In a currency without such an amount, everything then needs approval.',
    '没有结束时间的项目按 30 天计算。设置后，未设金额的币种下任何支出都需要审批。',
  ],
  noThresholds: ['No project requires an approval', '没有项目要求审批'],
  ruleSaved: ['The rule is saved', '审批规则已保存'],
  ruleRemoved: ['The rule is removed', '审批规则已删除'],
});

const states = enumeration({
  pending: ['Waiting', '待审批', 'warning'],
  approved: ['Approved', '已批准', 'success'],
  rejected: ['Rejected', '已驳回', 'danger'],
  used: ['Used', '已使用'],
  expired: ['Expired', '已过期'],
});

const kindLabel = labels({
  task: ['Task', '任务'],
  array: ['Array', '任务数组'],
  booking: ['Booking', '预订'],
  service: ['Service', '服务'],
  workspace: ['Workspace', '工作空间'],
  volume: ['Volume', '存储卷'],
  dataset: ['Dataset', '数据集'],
  machine: ['Machine', '主机'],
});

type Approval = Schema['ApprovalView'];
type Threshold = Schema['ApprovalThreshold'];

const THRESHOLD = '/v1/approval-thresholds/{project}/{currency}';

function Decisions({ approval }: { approval: Approval }): ReactNode {
  const { can, user } = useAccess();
  const { id, project, kind, name, costs, state, requested_by } = approval;
  if (state !== 'pending') return <span className="phone-only">{states.status(state)}</span>;

  const isOwn = requested_by === user;
  const mayDecide = !isOwn && (can('settle') || can('grant', project));
  const target = { params: { path: { approval: id } } };
  const dialog = { title: `${kindLabel(kind)} ${name}`, project, description: costsInWords(costs), button: IN_ROW };
  return (
    <>
      {mayDecide && (
        <DialogButton
          {...dialog}
          label={t.approve}
          done={reached(name, states.label)}
          onSubmit={() => http.POST('/v1/approvals/{approval}/approve', target)}
        />
      )}
      {(mayDecide || isOwn) && (
        <DialogButton
          danger
          {...dialog}
          label={isOwn ? t.withdraw : t.reject}
          done={reached(name, states.label)}
          onSubmit={() => http.POST('/v1/approvals/{approval}/reject', target)}
        />
      )}
    </>
  );
}

interface Rule {
  project: string;
  currency: string;
  amount: number;
}

function saveRule({ amount, ...path }: Rule, header = {}): Promise<unknown> {
  return http.PUT(THRESHOLD, { params: { path, header }, body: { above_micro: amount } });
}

function RequireApproval(): ReactNode {
  const projects = useProjectNames();
  const [currency] = useCurrencies();
  return (
    <DialogButton<Rule, unknown>
      label={t.require}
      title={t.require}
      description={t.requireEffect}
      initialValues={{ currency }}
      done={t.ruleSaved}
      onSubmit={(rule) => saveRule(rule, CREATE_ONLY)}
    >
      <Form.Item name="project" label={common.project} rules={required()}>
        <Select showSearch options={choices(projects)} />
      </Form.Item>
      <CurrencyField />
      <AmountField label={t.above} />
    </DialogButton>
  );
}

function Thresholds(): ReactNode {
  const { can } = useAccess();
  const paging = usePaging('threshold_');
  const thresholds = api.useQuery('get', '/v1/approval-thresholds', { params: { query: paging.query } });
  const actions = ({ project, currency, above_micro }: Threshold): ReactNode => (
    <>
      <DialogButton<Pick<Rule, 'amount'>, unknown>
        label={common.edit}
        title={`${project} · ${currency}`}
        confirm={common.save}
        button={IN_ROW}
        initialValues={{ amount: above_micro }}
        done={t.ruleSaved}
        onSubmit={({ amount }) => saveRule({ project, currency, amount })}
      >
        <AmountField label={t.above} currency={currency} />
      </DialogButton>
      <DialogButton
        danger
        label={common.remove}
        title={`${project} · ${currency}`}
        button={IN_ROW}
        done={t.ruleRemoved}
        onSubmit={() => http.DELETE(THRESHOLD, { params: { path: { project, currency } } })}
      />
    </>
  );
  return (
    <Panel flush title={t.thresholds} actions={can('settle') && <RequireApproval />}>
      <DataTable<Threshold>
        label={t.thresholds}
        query={thresholds}
        paging={paging}
        rowKey={({ project, currency }) => `${project} ${currency}`}
        empty={<Notice title={t.noThresholds} />}
        columns={[
          { title: common.project, cell: ({ project }) => project },
          { title: t.above, align: 'right', cell: ({ above_micro, currency }) => rounded(above_micro, currency) },
          can('settle') && actionsColumn(actions),
        ]}
      />
    </Panel>
  );
}

export default function Approvals(): ReactNode {
  const { canAnywhere } = useAccess();
  const paging = usePaging();
  const options = { placeholderData: keepPreviousData, ...POLL };
  const approvals = api.useQuery('get', '/v1/approvals', { params: { query: paging.query } }, options);
  return (
    <Page title={t.title} description={t.about}>
      <Panel flush>
        <DataTable<Approval>
          label={t.title}
          query={approvals}
          paging={paging}
          rowKey={({ id }) => id}
          empty={<Notice title={t.none} />}
          columns={[
            { title: t.what, wrap: true, cell: ({ kind, name }) => `${kindLabel(kind)} ${name}` },
            { title: t.cost, wrap: true, cell: ({ costs }) => costsInWords(costs) },
            { title: common.state, secondary: true, cell: ({ state }) => states.status(state) },
            { title: common.project, secondary: true, cell: ({ project }) => project },
            { title: common.user, secondary: true, cell: ({ requested_by }) => requested_by },
            { title: t.requested, secondary: true, cell: ({ requested_at }) => <Time value={requested_at} /> },
            actionsColumn((approval) => <Decisions approval={approval} />),
          ]}
        />
      </Panel>
      {canAnywhere('cost') && <Thresholds />}
    </Page>
  );
}
