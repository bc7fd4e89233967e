/** The conformance suite, which checks an adapter against its contract with real runs. */

import { ExperimentOutlined, LoadingOutlined } from '@ant-design/icons';
import { Form, Select } from 'antd';
import type { ReactNode } from 'react';
import { Link } from 'react-router';
import { choices } from '@/api/choices';
import { api, http, type Schema } from '@/api/client';
import { usePools } from '@/api/lists';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { Rows } from '@/ui/DataTable';
import { DialogButton } from '@/ui/Dialog';
import { enumeration } from '@/ui/enumeration';
import { required } from '@/ui/forms';
import { Panel, Stat } from '@/ui/Page';
import { Loaded, Notice } from '@/ui/states';
import { Described } from '../parts';

const t = texts({
  start: ['Run the test', '开始测试'],
  effect: [
    'The test starts and stops real runs in the pool, and creates and deletes machines if the backend can.',
    '测试会在资源池中启动和终止真实的运行；如果后端支持，还会创建和删除主机。',
  ],
  needsPool: ['The test needs a drained pool of this adapter.', '测试需要该适配器下有一个已排空的资源池。'],
  drain: ['Drain a pool', '去排空资源池'],
  started: ['The test has started', '测试已开始'],
  none: ['Not tested since the node started', '节点启动后尚未测试'],
  running: [(pool: string) => `Testing in the pool ${pool}…`, (pool: string) => `正在资源池 ${pool} 中测试…`],
  cases: ['Cases', '测试用例'],
  case: ['Case', '用例'],
  result: ['Result', '结果'],
});

const results = enumeration({
  failed: ['Failed', '未通过', 'danger'],
  held: ['Passed', '通过', 'success'],
  not_offered: ['Not offered', '不支持'],
});

function Start({ adapter }: { adapter: Schema['AdapterView'] }): ReactNode {
  const { can } = useAccess();
  const pools = usePools().data;
  if (!can('adapters') || !pools) return null;
  const drained = pools
    .filter((pool) => pool.backend === adapter.name && (pool.cordoned || pool.draining) && !pool.runs)
    .map(({ name }) => name);
  if (drained.length === 0) {
    return (
      <p className="muted">
        {t.needsPool} <Link to="/admin/maintenance">{t.drain}</Link>
      </p>
    );
  }
  return (
    <DialogButton<{ pool: string }, unknown>
      label={t.start}
      title={t.start}
      description={t.effect}
      done={t.started}
      button={{ type: 'primary' }}
      initialValues={{ pool: drained[0] }}
      onSubmit={({ pool }) =>
        http.POST('/v1/adapters/{adapter}/test', {
          params: { path: { adapter: adapter.name } },
          body: { pool, starts_runs: true },
        })
      }
    >
      <Form.Item name="pool" label={common.pool} rules={required()}>
        <Select options={choices(drained)} />
      </Form.Item>
    </DialogButton>
  );
}

function Results({ test, start }: { test: Schema['AdapterTestView']; start: ReactNode }): ReactNode {
  if (test.state === 'running') {
    return (
      <Panel>
        <Notice tone="accent" icon={<LoadingOutlined />} title={t.running(test.pool)} />
      </Panel>
    );
  }
  return (
    <>
      <div className="stats">
        <Stat label={results.label('held')} value={test.passed} />
        <Stat label={results.label('failed')} value={test.failed} />
        <Stat label={results.label('not_offered')} value={test.not_offered} />
      </div>
      <Panel flush title={t.cases} description={`${test.pool} / ${test.class}`} actions={start}>
        <Rows
          label={t.cases}
          rows={test.cases.toSorted((a, b) => Number(b.state === 'failed') - Number(a.state === 'failed'))}
          rowKey={(row) => `${row.case} ${row.chip}`}
          empty={null}
          columns={[
            {
              title: t.case,
              wrap: true,
              cell: (row) => (
                <span lang="en">
                  <Described note={row.failure ?? row.instead}>
                    {[row.case.replaceAll('_', ' '), row.chip].filter(Boolean).join(' · ')}
                  </Described>
                </span>
              ),
            },
            { title: t.result, cell: ({ state }) => results.status(state) },
          ]}
        />
      </Panel>
    </>
  );
}

export function Conformance({ adapter, tested }: Schema['AdapterDetail']): ReactNode {
  const query = api.useQuery(
    'get',
    '/v1/adapters/{adapter}/test',
    { params: { path: { adapter: adapter.name } } },
    { enabled: Boolean(tested), refetchInterval: ({ state }) => state.data?.state === 'running' && 1000 },
  );
  const start = <Start adapter={adapter} />;
  if (!tested) {
    return (
      <Panel>
        <Notice icon={<ExperimentOutlined />} title={t.none} action={start} />
      </Panel>
    );
  }
  return <Loaded query={query}>{(test) => <Results test={test} start={start} />}</Loaded>;
}
