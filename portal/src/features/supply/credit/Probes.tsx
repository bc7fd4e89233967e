import { Form, Select } from 'antd';
import type { ReactNode } from 'react';
import { api, body, http, POLL, type Schema } from '@/api/client';
import { usePools, usePoolDefinitions } from '@/api/lists';
import { useAccess } from '@/api/session';
import { quoted, QuotedButton, type Quoted } from '@/features/billing/QuotedDialog';
import { labels, texts } from '@/i18n';
import { common } from '@/i18n/common';
import { DataTable } from '@/ui/DataTable';
import { bytes, milli, MISSING, money } from '@/ui/format';
import { required } from '@/ui/forms';
import { Panel } from '@/ui/Page';
import { Notice } from '@/ui/states';
import { Status, type Tone } from '@/ui/Status';
import { Time } from '@/ui/Time';
import { usePaging } from '@/ui/url';
import { words } from '../shared';
import { SubjectLink } from './labels';

const t = texts({
  title: ['Verification probes', '资源核验'],
  description: [
    'Ordinary-looking tasks that measure the cores, memory and chips that a pool claims.',
    '以普通任务的形式，实测资源池声明的核数、内存和加速卡。',
  ],
  start: ['Start a probe', '发起核验'],
  startHelp: [
    'It takes all that is free on one server for up to a minute, and is charged like any task.',
    '核验任务占用一台服务器的全部空闲资源，最长一分钟，按普通任务计费。',
  ],
  subject: ['Provider', '提供方'],
  result: ['Result', '结果'],
  claimed: ['Claimed', '声明'],
  measured: ['Measured', '实测'],
  cost: ['Cost', '费用'],
  cores: ['cores', '核'],
  chips: ['chips', '卡'],
  none: ['No probe has run', '尚未进行核验'],
  started: ['The probe has started', '探测已开始'],
});

const stateLabel = labels({
  running: ['Running', '进行中'],
  passed: ['Passed', '通过'],
  shortfall: ['Shortfall', '资源不足'],
  inconclusive: ['Inconclusive', '无法判定'],
});
const TONES: Record<Schema['ProbeState'], Tone> = {
  running: 'accent',
  passed: 'success',
  shortfall: 'danger',
  inconclusive: 'neutral',
};

function resources({ cpu_milli: cpu, memory_bytes: memory, chips }: Schema['ProbeResources']): string {
  const parts = [
    cpu != null && `${milli(cpu)} ${t.cores}`,
    memory != null && bytes(memory),
    chips != null && `${chips} ${t.chips}`,
  ];
  return parts.filter(Boolean).join(' · ') || MISSING;
}

function Start(): ReactNode {
  const { region } = useAccess();
  const own = usePoolDefinitions().data;
  const targets = (usePools().data ?? []).flatMap((pool) => {
    const partner = own?.find(({ name }) => name === pool.name)?.definition.partner;
    const subject = pool.region === region ? partner && `partner:${partner}` : pool.region;
    return subject ? pool.classes.map(({ name }) => ({ subject, pool: pool.name, class: name })) : [];
  });
  const options = targets.map((target) => ({
    value: JSON.stringify(target),
    label: Object.values(target).join(' / '),
  }));
  const ask = async ({ target }: { target: string }): Promise<Quoted<unknown>> => {
    const request = { body: JSON.parse(target) as Schema['NewProbe'] };
    const quote = await body(http.POST('/v1/credit/probes:quote', request));
    return quoted(quote, (query) => http.POST('/v1/credit/probes', { ...request, params: { query } }), null);
  };
  return (
    <QuotedButton label={t.start} title={t.start} description={t.startHelp} done={t.started} ask={ask}>
      <Form.Item name="target" label={words.serverClass} rules={required()}>
        <Select showSearch={{ optionFilterProp: 'label' }} options={options} />
      </Form.Item>
    </QuotedButton>
  );
}

export function Probes(): ReactNode {
  const paging = usePaging();
  return (
    <Panel title={t.title} description={t.description} actions={useAccess().can('partners') && <Start />} flush>
      <DataTable
        label={t.title}
        query={api.useQuery('get', '/v1/credit/probes', { params: { query: paging.query } }, POLL)}
        paging={paging}
        rowKey={(row) => row.id}
        empty={<Notice title={t.none} />}
        columns={[
          { title: t.subject, cell: (row) => <SubjectLink subject={row.subject} /> },
          { title: common.pool, cell: (row) => `${row.pool} / ${row.class}` },
          {
            title: t.result,
            wrap: true,
            cell: (row) => (
              <span className="two-lines">
                <Status tone={TONES[row.state]}>{stateLabel(row.state)}</Status>
                <small className="muted">{row.detail}</small>
              </span>
            ),
          },
          { title: t.claimed, cell: (row) => resources(row.claimed) },
          { title: t.measured, cell: (row) => resources(row.measured) },
          { title: t.cost, align: 'right', secondary: true, cell: (row) => money(row.cost_micro, row.currency) },
          { title: common.time, cell: (row) => <Time value={row.started_at} /> },
        ]}
      />
    </Panel>
  );
}
