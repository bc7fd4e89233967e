/** The pools of workers that order and release their own machines. */

import type { ReactNode } from 'react';
import { api, http, POLL, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { Rows } from '@/ui/DataTable';
import { DialogButton } from '@/ui/Dialog';
import { enumeration } from '@/ui/enumeration';
import { dateTime, duration, number } from '@/ui/format';
import { NodeDetail } from '@/ui/NodeDetail';
import { NumberField } from '@/ui/NumberField';
import { did } from '@/ui/outcomes';
import { Facts, Panel } from '@/ui/Page';
import { actionsColumn, IN_ROW } from '@/ui/rowActions';
import { Loaded, Notice } from '@/ui/states';
import { Time } from '@/ui/Time';
import { Described, NodeLines, NodeText, PoolLink } from '../parts';

const t = texts({
  title: ['Elastic pools', '弹性资源池'],
  empty: ['No elastic pools', '暂无弹性资源池'],
  emptyHint: [
    'Such a pool orders machines from a cloud when tasks wait, and releases them when they are idle.',
    '弹性资源池在有任务排队时向云平台申请机器，空闲后自动释放。',
  ],
  source: [(from: string) => `From ${from}`, (from: string) => `来源：${from}`],
  machines: ['Machines', '机器数'],
  range: [(min: number, max: number) => `${min} to ${max}`, (min: number, max: number) => `${min} 至 ${max}`],
  waiting: ['Waiting tasks', '排队任务'],
  leadTime: ['Lead time', '交付时间'],
  idle: ['Released when idle for', '空闲多久后释放'],
  failures: ['Failures in a row', '连续失败次数'],
  retry: ['Next attempt', '下次尝试'],
  noMachines: ['It has no machines now.', '当前没有机器。'],
  requested: ['Requested', '申请时间'],
  min: ['Fewest machines', '最少机器数'],
  max: ['Most machines', '最多机器数'],
  minutes: ['min', '分钟'],
  turnOff: ['Turn off', '停用'],
  turnOffEffect: [
    'It orders no more machines, and releases each one once it is unused.',
    '不再申请新机器，现有机器在不再使用后释放。',
  ],
  turnedOff: ['The pool gets no more machines', '该资源池不再申请主机'],
});

const states = enumeration({
  active: ['Active', '运行中', 'success'],
  failing: ['Gets no machines', '无法获取机器', 'danger'],
  ending: ['Being turned off', '停用中'],
});

const machineStates = enumeration<Schema['ElasticMachineState']>({
  booting: ['Booting', '启动中', 'accent'],
  busy: ['Busy', '使用中', 'success'],
  idle: ['Idle', '空闲'],
  offline: ['Offline', '离线', 'danger'],
  draining: ['Draining', '排空中', 'warning'],
  releasing: ['Being released', '释放中'],
});

type Pool = Schema['ElasticPool'];
type Limits = Pick<Pool, 'min' | 'max'> & { idle: number };

function actions({ pool, min, max, idle_s, ending }: Pool): ReactNode {
  const target = { params: { path: { pool } } };
  const save = ({ idle, ...limits }: Limits): Promise<unknown> =>
    http.POST('/v1/pools/{pool}/elastic', { ...target, body: { ...limits, idle_s: Math.round(idle * 60) } });
  return (
    !ending && (
      <>
        <DialogButton<Limits, unknown>
          label={common.edit}
          title={`${common.edit} ${pool}`}
          confirm={common.save}
          button={IN_ROW}
          initialValues={{ min, max, idle: idle_s / 60 }}
          done={did.save(pool)}
          onSubmit={save}
        >
          {(['min', 'max'] as const).map((name) => (
            <NumberField key={name} name={name} label={t[name]} required decimals={0} />
          ))}
          <NumberField name="idle" label={t.idle} required suffix={t.minutes} />
        </DialogButton>
        <DialogButton
          danger
          label={t.turnOff}
          title={`${t.turnOff} ${pool}`}
          description={t.turnOffEffect}
          button={IN_ROW}
          done={t.turnedOff}
          onSubmit={() => http.DELETE('/v1/pools/{pool}/elastic', target)}
        />
      </>
    )
  );
}

function Details({ pool }: { pool: Pool }): ReactNode {
  return (
    <div className="stack alert-details">
      <Facts
        items={[
          [t.idle, duration(pool.idle_s * 1000)],
          [t.failures, pool.failures > 0 && number(pool.failures)],
          [t.retry, pool.retry_at && dateTime(pool.retry_at)],
        ]}
      />
      <NodeDetail>{pool.last_error && <NodeText text={pool.last_error} />}</NodeDetail>
      <Rows<Schema['ElasticMachine']>
        label={`${t.machines}: ${pool.pool}`}
        rows={pool.machines}
        rowKey={({ name }) => name}
        empty={<span className="muted">{t.noMachines}</span>}
        columns={[
          {
            title: common.name,
            cell: ({ name, state }) => (
              <span className="row">
                {name} {machineStates.status(state)}
              </span>
            ),
          },
          { title: t.requested, secondary: true, cell: ({ requested_at }) => <Time value={requested_at} /> },
          { title: common.details, secondary: true, wrap: true, cell: ({ notes }) => <NodeLines lines={notes} /> },
        ]}
      />
    </div>
  );
}

export function ElasticPools(): ReactNode {
  const { can } = useAccess();
  const pools = api.useQuery('get', '/v1/elastic-pools', {}, POLL);
  const empty = (
    <Notice title={t.empty} action={<code>causeway pool elastic gpus --from POOL --max 16</code>}>
      {t.emptyHint}
    </Notice>
  );
  return (
    <Panel flush title={t.title}>
      <Loaded query={pools}>
        {({ items }) => (
          <Rows<Pool>
            label={t.title}
            rows={items}
            rowKey={({ pool }) => pool}
            empty={empty}
            expandable={{
              columnTitle: <span className="visually-hidden">{common.details}</span>,
              expandedRowRender: (pool) => <Details pool={pool} />,
            }}
            columns={[
              {
                title: common.pool,
                cell: (row) => (
                  <Described note={t.source(`${row.source_pool}/${row.source_class}`)}>
                    <PoolLink name={row.pool} />
                  </Described>
                ),
              },
              {
                title: common.state,
                cell: ({ ending, failures }) => states.status(ending ? 'ending' : failures > 0 ? 'failing' : 'active'),
              },
              {
                title: t.machines,
                cell: ({ machines, min, max }) => <Described note={t.range(min, max)}>{machines.length}</Described>,
              },
              { title: t.waiting, align: 'right', secondary: true, cell: (row) => number(row.waiting_tasks) },
              { title: t.leadTime, align: 'right', secondary: true, cell: (row) => duration(row.lead_time_ms) },
              can('adapters') && actionsColumn(actions),
            ]}
          />
        )}
      </Loaded>
    </Panel>
  );
}
