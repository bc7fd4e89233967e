/** This region's pools as they are defined, the submissions that wait for a review, and conflicts between sources. */

import { Button, Form, Select } from 'antd';
import type { ReactNode } from 'react';
import { Link, useNavigate } from 'react-router';
import { api, http, POLL, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { DataTable } from '@/ui/DataTable';
import { DialogButton } from '@/ui/Dialog';
import { Page, Panel } from '@/ui/Page';
import { Notice } from '@/ui/states';
import { Time } from '@/ui/Time';
import { usePaging } from '@/ui/url';
import { UrlTabs } from '@/ui/UrlTabs';
import { PartnerLink, words } from '../shared';
import { Definitions } from './Definitions';
import { names, sourceLabel, State } from './labels';
import { valueColumns, valueKey } from './Values';

const t = texts({
  description: ["This region's pools, and where each value came from.", '本区域的资源池及其各项数据的来源。'],
  add: ['Add a pool', '添加资源池'],
  pools: ['Pools', '资源池'],
  submissions: ['Submissions', '报送审核'],
  submission: [(id: number) => `Submission ${id}`, (id: number) => `报送单 ${id}`],
  sender: ['Sent by', '报送人'],
  noSubmissions: ['No submissions', '暂无报送单'],
  noSubmissionsHelp: [
    'A form or an import that is sent for review appears here.',
    '提交审核的表单或导入将显示在这里。',
  ],
  conflicts: ['Conflicts', '数据冲突'],
  noConflicts: ['All sources agree', '各来源的数据一致'],
  precedence: ['Precedence', '来源优先级'],
  precedenceHelp: [
    'Choose the sources in order, the strongest first. Among the others the latest value wins, and discovery comes last.',
    '请按优先级从高到低依次选择来源。未选择的来源中以最新的值为准，插件发现排在最后。',
  ],
  precedenceSaved: ['The order of the sources is saved', '来源优先级已保存'],
});

const SOURCES = ['discovery', 'manual', 'form', 'api', 'import'];

function Submissions(): ReactNode {
  const paging = usePaging();
  return (
    <Panel flush>
      <DataTable
        label={t.submissions}
        query={api.useQuery('get', '/v1/pool-submissions', { params: { query: paging.query } }, POLL)}
        paging={paging}
        rowKey={(row) => row.id}
        empty={<Notice title={t.noSubmissions}>{t.noSubmissionsHelp}</Notice>}
        columns={[
          {
            title: common.name,
            cell: (row) => <Link to={`/supply/submissions/${row.id}`}>{t.submission(row.id)}</Link>,
          },
          { title: common.state, cell: (row) => <State state={row.state} /> },
          {
            title: t.pools,
            wrap: true,
            cell: (row) => row.pools.join(', ') + (row.pool_count > row.pools.length ? ' …' : ''),
          },
          { title: names.source, secondary: true, cell: (row) => sourceLabel(row.source) },
          { title: words.partner, cell: (row) => <PartnerLink name={row.partner} /> },
          { title: t.sender, cell: (row) => row.submitted_by },
          { title: common.time, cell: (row) => <Time value={row.submitted_at} /> },
        ]}
      />
    </Panel>
  );
}

function Conflicts(): ReactNode {
  const { can } = useAccess();
  const paging = usePaging();
  const precedence = api.useQuery('get', '/v1/pool-precedence').data;
  const edit = can('pools') && precedence && (
    <DialogButton
      label={t.precedence}
      title={t.precedence}
      description={t.precedenceHelp}
      confirm={common.save}
      initialValues={precedence}
      done={t.precedenceSaved}
      onSubmit={(values: Schema['Precedence']) => http.PUT('/v1/pool-precedence', { body: values })}
    >
      <Form.Item name="sources" label={names.source}>
        <Select mode="multiple" options={SOURCES.map((value) => ({ value, label: sourceLabel(value) }))} />
      </Form.Item>
    </DialogButton>
  );
  return (
    <Panel title={t.conflicts} description={precedence?.sources.map(sourceLabel).join(' › ')} actions={edit} flush>
      <DataTable
        label={t.conflicts}
        query={api.useQuery('get', '/v1/pool-conflicts', { params: { query: paging.query } }, POLL)}
        paging={paging}
        rowKey={valueKey}
        empty={<Notice title={t.noConflicts} />}
        columns={valueColumns(true)}
      />
    </Panel>
  );
}

export default function Pools(): ReactNode {
  const navigate = useNavigate();
  const add = useAccess().can('supply') && (
    <Button type="primary" onClick={() => navigate('/supply/new-pool')}>
      {t.add}
    </Button>
  );
  return (
    <Page title={names.title} description={t.description} actions={add}>
      <UrlTabs
        tabs={[
          {
            key: 'pools',
            label: t.pools,
            children: (
              <Panel flush>
                <Definitions />
              </Panel>
            ),
          },
          { key: 'submissions', label: t.submissions, children: <Submissions /> },
          { key: 'conflicts', label: t.conflicts, children: <Conflicts /> },
        ]}
      />
    </Page>
  );
}
