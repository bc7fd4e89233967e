import { keepPreviousData } from '@tanstack/react-query';
import { Form, Radio, Select } from 'antd';
import type { ReactNode } from 'react';
import { Link } from 'react-router';
import { choices, useCurrencies, useProjectNames } from '@/api/choices';
import { api, CREATE_ONLY, http, POLL, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { DataTable } from '@/ui/DataTable';
import { DialogButton } from '@/ui/Dialog';
import { enumeration } from '@/ui/enumeration';
import { SelectFilter } from '@/ui/filters';
import { percent } from '@/ui/format';
import { required } from '@/ui/forms';
import { Meter, Page, Panel } from '@/ui/Page';
import { actionsColumn, IN_ROW } from '@/ui/rowActions';
import { Notice } from '@/ui/states';
import { Chip } from '@/ui/Status';
import { usePaging, useQueryParams } from '@/ui/url';
import { AmountField } from './amounts';
import { exact, rounded } from './currency';
import { CurrencyField } from './CurrencyField';
import { monthName } from './months';

const t = texts({
  title: ['Budgets', '预算'],
  about: ['Limits on what a project spends, each month or in total.', '按月或按累计总额限制项目的支出。'],
  add: ['Add budget', '添加预算'],
  edit: [(project: string) => `Change the budget of ${project}`, (project: string) => `修改 ${project} 的预算`],
  remove: [(project: string) => `Remove the budget of ${project}?`, (project: string) => `删除 ${project} 的预算？`],
  removeEffect: [
    'It stops limiting the project, and tasks that it held back start.',
    '该预算将不再限制项目支出，因它而等待的任务将开始运行。',
  ],
  span: ['Period', '周期'],
  zone: ['Time zone', '时区'],
  kind: ['At the limit', '达到上限时'],
  limit: ['Limit', '上限'],
  spent: ['Spent', '已用'],
  committed: ['Committed', '已预留'],
  use: ['Use', '使用率'],
  soft: ['Alerts are raised at 50%, 80% and 100%. Work continues.', '在 50%、80% 和 100% 时告警，任务不受影响。'],
  hard: [
    "The project's runs are cancelled early enough to stop within it, and new tasks wait or are refused. If that much is spent already, this happens at once.",
    '项目中运行的任务会提前取消，确保停止时不超出预算；新任务将等待或被拒绝。如果已用金额已达上限，将立即生效。',
  ],
  empty: ['No budgets', '暂无预算'],
  emptyHint: ['A project without a budget can spend any amount.', '未设置预算的项目不受支出限制。'],
  saved: ['The budget is saved', '预算已保存'],
  removed: ['The budget is removed', '预算已删除'],
});

const spans = enumeration({ month: ['Each month', '每月'], total: ['In total', '累计'] });
const kinds = enumeration({ soft: ['Alert only', '仅告警'], hard: ['Stop work', '停止任务'] });
const states = enumeration({
  ok: ['Within budget', '正常', 'success'],
  warning: ['Nearly used up', '即将用尽', 'warning'],
  used_up: ['Used up', '已用尽', 'danger'],
});

type Budget = Schema['BudgetView'];
type Key = Pick<Budget, 'project' | 'currency' | 'span'>;

interface Limit {
  amount: number;
  kind: string;
}

const PATH = '/v1/budgets/{project}/{currency}/{span}';

function save({ project, currency, span, amount, kind }: Key & Limit, header = {}): Promise<unknown> {
  const body = { limit_micro: amount, hard: kind === 'hard' };
  return http.PUT(PATH, { params: { path: { project, currency, span }, header }, body });
}

function KindField(): ReactNode {
  return (
    <Form.Item name="kind" label={t.kind} extra={Form.useWatch<string>('kind') === 'hard' ? t.hard : t.soft}>
      <Radio.Group optionType="button" options={kinds.options()} />
    </Form.Item>
  );
}

export function AddBudget({ project }: { project?: string }): ReactNode {
  const [projects, [currency]] = [useProjectNames(), useCurrencies()];
  return (
    <DialogButton<Key & Limit, unknown>
      label={t.add}
      title={t.add}
      button={{ type: 'primary' }}
      initialValues={{ project, currency, span: 'month', kind: 'soft' }}
      done={t.saved}
      onSubmit={(budget) => save(budget, CREATE_ONLY)}
    >
      <div className="fields">
        <Form.Item name="project" label={common.project} rules={required()}>
          <Select showSearch options={choices(projects)} />
        </Form.Item>
        <Form.Item name="span" label={t.span}>
          <Select options={spans.options()} />
        </Form.Item>
        <AmountField label={t.limit} />
        <CurrencyField />
      </div>
      <KindField />
    </DialogButton>
  );
}

function actions({ project, currency, span, limit_micro, hard }: Budget): ReactNode {
  const path = { project, currency, span };
  return (
    <>
      <DialogButton<Limit, unknown>
        label={common.edit}
        title={t.edit(project)}
        confirm={common.save}
        button={IN_ROW}
        initialValues={{ amount: limit_micro, kind: hard ? 'hard' : 'soft' }}
        done={t.saved}
        onSubmit={(limit) => save({ ...path, ...limit })}
      >
        <AmountField label={t.limit} currency={currency} />
        <KindField />
      </DialogButton>
      <DialogButton
        danger
        label={common.remove}
        title={t.remove(project)}
        description={t.removeEffect}
        button={IN_ROW}
        done={t.removed}
        onSubmit={() => http.DELETE(PATH, { params: { path } })}
      />
    </>
  );
}

function usage({ project, state, spent_micro, limit_micro }: Budget): ReactNode {
  const share = limit_micro ? spent_micro / limit_micro : 1;
  return (
    <div className="share">
      <Meter
        share={share}
        label={project}
        tone={state === 'used_up' ? 'danger' : state === 'warning' ? 'warning' : 'accent'}
      />
      {percent(share)}
    </div>
  );
}

export function BudgetTable({ project }: { project?: string }): ReactNode {
  const { can } = useAccess();
  const paging = usePaging();
  const query = { project, ...paging.query };
  const budgets = api.useQuery(
    'get',
    '/v1/budgets',
    { params: { query } },
    { placeholderData: keepPreviousData, ...POLL },
  );
  return (
    <DataTable<Schema['CommittedBudget']>
      label={t.title}
      query={budgets}
      paging={paging}
      rowKey={(row) => `${row.project} ${row.currency} ${row.span}`}
      empty={<Notice title={t.empty}>{t.emptyHint}</Notice>}
      columns={[
        !project && {
          title: common.project,
          cell: (row) => <Link to={`/billing?project=${encodeURIComponent(row.project)}`}>{row.project}</Link>,
        },
        { title: t.span, cell: (row) => (row.month ? monthName(row.month) : spans.label(row.span)) },
        { title: t.limit, align: 'right', cell: (row) => exact(row.limit_micro, row.currency) },
        { title: t.kind, cell: (row) => <Chip>{kinds.label(row.hard ? 'hard' : 'soft')}</Chip> },
        { title: t.use, width: '22%', cell: usage },
        { title: t.spent, secondary: true, align: 'right', cell: (row) => rounded(row.spent_micro, row.currency) },
        {
          title: t.committed,
          secondary: true,
          align: 'right',
          cell: (row) => rounded(row.committed_micro, row.currency),
        },
        { title: common.state, secondary: true, cell: (row) => states.status(row.state) },
        { title: t.zone, secondary: true, cell: (row) => row.time_zone },
        can('settle') && actionsColumn(actions),
      ]}
    />
  );
}

export default function Budgets(): ReactNode {
  const { can } = useAccess();
  const [{ project }] = useQueryParams();
  const projects = useProjectNames().filter((name) => can('cost', name));
  return (
    <Page title={t.title} description={t.about} actions={can('settle') && <AddBudget project={project} />}>
      <Panel flush>
        <div className="toolbar">
          <SelectFilter name="project" label={common.project} options={choices(projects)} />
        </div>
        <BudgetTable project={project} />
      </Panel>
    </Page>
  );
}
