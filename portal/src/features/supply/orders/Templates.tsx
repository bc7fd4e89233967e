/** The templates from which orders take their instructions, approval and times. */

import { Form, Input, Select } from 'antd';
import type { ReactNode } from 'react';
import { api, http, type Schema } from '@/api/client';
import { usePoolDefinitions } from '@/api/lists';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { DataTable } from '@/ui/DataTable';
import { DialogButton } from '@/ui/Dialog';
import { MISSING } from '@/ui/format';
import { Panel } from '@/ui/Page';
import { Notice } from '@/ui/states';
import { words } from '../shared';
import { kindLabel, KINDS } from './labels';

const t = texts({
  title: ['Templates', '模板'],
  description: [
    'An empty field is inherited from a more general template. Times are working time.',
    '留空的字段继承自更通用的模板。时间均按工作时间计算。',
  ],
  add: ['Add a template', '添加模板'],
  edit: ['Edit the template', '编辑模板'],
  approval: ['Needs approval', '需要审批'],
  assignee: ['Assignee', '默认处理人'],
  lead: ['Initial lead time', '初始交付时间'],
  deadline: ['Deadline', '处理时限'],
  escalation: ['Escalation after', '升级时限'],
  hours: ['Working hours', '工作时间'],
  timeFormat: [
    'Write hours or minutes with their unit, such as 16 h or 30 min.',
    '请填写带单位的小时数或分钟数，如 16 小时或 30 分钟。',
  ],
  zone: ['Time zone', '时区'],
  holidays: ['Holidays', '节假日'],
  notify: ['Mail to', '邮件通知'],
  supervisors: ['Supervisors', '主管邮箱'],
  instructions: ['Instructions', '操作说明'],
  checklist: ['Checklist, one item a line', '检查清单（每行一项）'],
  removeTitle: ['Remove this template?', '删除该模板？'],
  removeHelp: [
    'New orders will use the more general template. Open orders do not change.',
    '新工单将使用更通用的模板，未结束的工单不受影响。',
  ],
  none: ['Orders use the built-in template', '工单正在使用内置模板'],
  saved: ['The template is saved', '模板已保存'],
  removed: ['The template is removed', '模板已删除'],
});

type Layer = Schema['TemplateLayer'];
type Values = Omit<Schema['TemplateSettings'], 'checklist'> & {
  pool: string;
  kind: string;
  checklist?: string;
  times: Partial<Record<string, string>>;
};

const UNITS: Partial<Record<string, number>> = { s: 1, m: 60, min: 60, h: 3600, 秒: 1, 分: 60, 分钟: 60, 小时: 3600 };

/** Working time. It has no days, because a working day's length varies. */
function workingTime(seconds: number): string {
  if (seconds % 3600 === 0) return `${seconds / 3600} h`;
  return seconds % 60 === 0 ? `${seconds / 60} min` : `${seconds} s`;
}

function secondsOf(text: string): number | undefined {
  const [, count, unit = ''] = /^(\d+(?:\.\d+)?)\s*(\D+)$/.exec(text.normalize('NFKC').trim().toLowerCase()) ?? [];
  return Math.round(Number(count) * (UNITS[unit] ?? NaN)) || undefined;
}

const TIMES = ['lead_time_s', 'escalation_s', 'deadline_s'] as const;

function TimeField({ name, label, inherited }: { name: string; label: string; inherited?: number }): ReactNode {
  const validator = (_rule: unknown, text?: string): Promise<void> =>
    !text || secondsOf(text) ? Promise.resolve() : Promise.reject(new Error(t.timeFormat));
  return (
    <Form.Item name={['times', name]} label={label} rules={[{ validator }]} validateTrigger="onBlur">
      <Input placeholder={inherited ? workingTime(inherited) : undefined} />
    </Form.Item>
  );
}

function Editor({ layer }: { layer?: Layer }): ReactNode {
  const inherited = layer?.effective;
  const pools = usePoolDefinitions().data ?? [];
  const manual = pools
    .filter((pool) => pool.definition.backend === 'manual')
    .map(({ name }) => ({ value: name, label: name }));
  const save = ({ pool, kind, checklist, times, ...values }: Values): Promise<unknown> => {
    const seconds = Object.fromEntries(TIMES.map((name) => [name, secondsOf(times[name] ?? '')]));
    const all = {
      ...layer?.settings,
      ...values,
      ...seconds,
      checklist: checklist?.split('\n').filter((line) => line.trim()),
    };
    // An empty field means "inherit".
    const given = Object.entries(all).filter(([, value]) => value != null && `${value}` !== '');
    const params = { path: { pool, kind }, query: { revision: layer?.revision ?? 0 } };
    return http.PUT('/v1/order-templates/{pool}/{kind}', { params, body: Object.fromEntries(given) });
  };
  const list = (name: string, label: string, placeholder: string): ReactNode => (
    <Form.Item name={name} label={label}>
      <Select mode="tags" open={false} suffixIcon={null} tokenSeparators={[',', ' ']} placeholder={placeholder} />
    </Form.Item>
  );
  const settings = Object.fromEntries(Object.entries(layer?.settings ?? {}).filter(([, value]) => value !== null));
  return (
    <DialogButton<Values, unknown>
      label={layer ? common.edit : t.add}
      button={layer && { size: 'small' }}
      title={layer ? t.edit : t.add}
      description={t.description}
      confirm={common.save}
      width={720}
      initialValues={{
        ...settings,
        times: Object.fromEntries(
          TIMES.map((name) => [name, layer?.settings[name] ? workingTime(layer.settings[name]) : '']),
        ),
        pool: layer?.pool ?? '*',
        kind: layer?.kind ?? '*',
        checklist: layer?.settings.checklist?.join('\n'),
      }}
      done={t.saved}
      onSubmit={save}
    >
      <div className="fields">
        <Form.Item name="pool" label={common.pool}>
          <Select disabled={Boolean(layer)} showSearch options={[{ value: '*', label: common.all }, ...manual]} />
        </Form.Item>
        <Form.Item name="kind" label={words.kind}>
          <Select
            disabled={Boolean(layer)}
            options={[{ value: '*', label: common.all }, ...KINDS.map((value) => ({ value, label: kindLabel(value) }))]}
          />
        </Form.Item>
        <Form.Item name="needs_approval" label={t.approval}>
          <Select
            allowClear
            options={[
              { value: true, label: common.yes },
              { value: false, label: common.no },
            ]}
          />
        </Form.Item>
        <TimeField name="lead_time_s" label={t.lead} inherited={inherited?.lead_time_s} />
        <TimeField name="escalation_s" label={t.escalation} inherited={inherited?.escalation_s} />
        <TimeField name="deadline_s" label={t.deadline} inherited={inherited?.deadline_s} />
        <Form.Item name="working_hours" label={t.hours}>
          <Input placeholder="Mon-Fri 09:00-18:00" />
        </Form.Item>
        <Form.Item name="time_zone" label={t.zone}>
          <Input placeholder={inherited?.time_zone ?? 'Asia/Shanghai'} />
        </Form.Item>
        {list('holidays', t.holidays, '2027-01-01')}
        <Form.Item name="assignee" label={t.assignee}>
          <Input />
        </Form.Item>
        {list('notify', t.notify, 'ops@example.com')}
        {list('supervisors', t.supervisors, 'lead@example.com')}
      </div>
      <Form.Item name="instructions" label={t.instructions}>
        <Input.TextArea rows={3} placeholder={inherited?.instructions} />
      </Form.Item>
      <Form.Item name="checklist" label={t.checklist}>
        <Input.TextArea rows={3} placeholder={inherited?.checklist.join('\n')} />
      </Form.Item>
    </DialogButton>
  );
}

function Actions({ layer }: { layer: Layer }): ReactNode {
  const { pool, kind, revision } = layer;
  const remove = (): Promise<unknown> =>
    http.DELETE('/v1/order-templates/{pool}/{kind}', { params: { path: { pool, kind }, query: { revision } } });
  return (
    <span className="row row-actions">
      <Editor layer={layer} />
      {revision > 0 && (
        <DialogButton
          danger
          label={common.remove}
          button={{ size: 'small' }}
          title={t.removeTitle}
          description={t.removeHelp}
          done={t.removed}
          onSubmit={remove}
        />
      )}
    </span>
  );
}

export function Templates(): ReactNode {
  const writes = useAccess().can('pools');
  return (
    <Panel title={t.title} description={t.description} actions={writes && <Editor />} flush>
      <DataTable
        label={t.title}
        query={api.useQuery('get', '/v1/order-templates', { params: { query: { limit: 1000 } } })}
        rowKey={(row) => `${row.pool}/${row.kind}`}
        empty={<Notice title={t.none} />}
        columns={[
          { title: common.pool, cell: (row) => (row.pool === '*' ? common.all : row.pool) },
          { title: words.kind, cell: (row) => (row.kind === '*' ? common.all : kindLabel(row.kind)) },
          { title: t.approval, cell: (row) => (row.effective.needs_approval ? common.yes : common.no) },
          { title: t.assignee, secondary: true, cell: (row) => row.effective.assignee ?? MISSING },
          { title: t.lead, align: 'right', cell: (row) => workingTime(row.effective.lead_time_s) },
          { title: t.deadline, align: 'right', cell: (row) => workingTime(row.effective.deadline_s) },
          { title: t.hours, cell: (row) => `${row.effective.working_hours} (${row.effective.time_zone})` },
          writes && { title: common.actions, align: 'right', cell: (row) => <Actions layer={row} /> },
        ]}
      />
    </Panel>
  );
}
