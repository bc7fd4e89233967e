/** Takes the region or its pools out of service, and back. */

import { Button, type ButtonProps } from 'antd';
import type { ReactNode } from 'react';
import { Link } from 'react-router';
import { body, http, type Schema } from '@/api/client';
import { Refusal } from '@/api/error';
import { usePools } from '@/api/lists';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { useAction } from '@/ui/actions';
import { Rows } from '@/ui/DataTable';
import { DialogButton } from '@/ui/Dialog';
import { enumeration } from '@/ui/enumeration';
import { MISSING, number } from '@/ui/format';
import { Page, Panel } from '@/ui/Page';
import { actionsColumn, IN_ROW } from '@/ui/rowActions';
import { Loaded, Notice } from '@/ui/states';
import { Guests } from './Guests';
import { PoolLink } from './parts';
import { Standby } from './Standby';

const t = texts({
  title: ['Maintenance', '维护'],
  about: [
    'Take the region or a pool out of service. A restart of the node needs neither.',
    '让本区域或某个资源池暂停服务。仅重启节点时无需排空。',
  ],
  pools: ['Pools', '资源池'],
  adapter: ['Adapter', '适配器'],
  runs: ['Runs', '运行数'],
  region: [(name: string) => `Region ${name}`, (name: string) => `区域 ${name}`],
  running: [
    (count: number) => `${count} ${count === 1 ? 'run' : 'runs'} in its pools`,
    (count: number) => `各资源池中共有 ${count} 个运行`,
  ],
  drain: ['Cordon and drain', '停止调度并排空'],
  drainTitle: [(name: string) => `Cordon and drain ${name}?`, (name: string) => `停止向 ${name} 调度并排空？`],
  drainEffect: [
    'It accepts no new work until you put it back in service, even after a restart. Current runs continue to their end.',
    '恢复服务之前将不再接收新任务，节点重启后依然如此。现有运行会继续直至结束。',
  ],
  uncordon: ['Put back in service', '恢复服务'],
  regionClosed: ['Closed with the region', '随区域停止调度'],
  empty: ['This region has no pools', '本区域没有资源池'],
  drained: [(name: string) => `${name} accepts no new work`, (name: string) => `${name} 不再接收新任务`],
  opened: [(name: string) => `${name} is in service`, (name: string) => `${name} 已恢复服务`],
  staysClosed: [
    (name: string) => `${name} stays closed. Its whole region is closed.`,
    (name: string) => `${name} 仍未开放。所在区域已整体停止调度。`,
  ],
  deactivated: [
    (name: string) => `${name} stays closed, because it is deactivated. Activate it under Supply.`,
    (name: string) => `${name} 已停用，因此仍未开放。请在“供给”中启用。`,
  ],
  diskFull: [
    (name: string) => `${name} stays closed while its disk is full.`,
    (name: string) => `磁盘已满，${name} 仍未开放。`,
  ],
});

const states = enumeration({
  open: ['In service', '服务中', 'success'],
  draining: ['Draining', '排空中', 'warning'],
  drained: ['Drained', '已排空'],
  down: ['Platform down', '平台不可用', 'danger'],
  disk_full: ['Disk full', '磁盘已满', 'danger'],
});

type Pool = Schema['PoolView'];

function state(cordoned: boolean, runs: number): ReactNode {
  return states.status(cordoned ? (runs > 0 ? 'draining' : 'drained') : 'open');
}

/** Without `pool`, these two act on the whole region. */
function Drain({ pool, button }: { pool?: string; button?: ButtonProps }): ReactNode {
  const { region } = useAccess();
  const drain = (): Promise<unknown> =>
    pool
      ? http.POST('/v1/pools/{pool}/drain', { params: { path: { pool } }, body: {} })
      : http.POST('/v1/region/drain', { body: {} });
  return (
    <DialogButton
      danger
      label={t.drain}
      title={t.drainTitle(pool ?? region)}
      description={t.drainEffect}
      button={button}
      done={t.drained(pool ?? region)}
      onSubmit={drain}
    />
  );
}

/** The node lifts the cordon even if something else keeps the pool closed. */
async function openPool(pool: string): Promise<void> {
  const after = await body(http.POST('/v1/pools/{pool}/uncordon', { params: { path: { pool } }, body: {} }));
  if (after.cordoned) throw new Refusal(t.deactivated(pool));
  if (after.draining) throw new Refusal(t.staysClosed(pool));
}

async function openRegion(region: string): Promise<void> {
  const { items } = await body(http.POST('/v1/region/uncordon', { body: {} }));
  if (items.some((pool) => pool.disk_full)) throw new Refusal(t.diskFull(region));
}

function Uncordon({ pool, button }: { pool?: string; button?: ButtonProps }): ReactNode {
  const { region } = useAccess();
  const { run, pending } = useAction(() => (pool ? openPool(pool) : openRegion(region)), t.opened(pool ?? region));
  return (
    <Button {...button} loading={pending} onClick={() => run()}>
      {t.uncordon}
    </Button>
  );
}

function Region({ pools }: { pools: Pool[] }): ReactNode {
  const { can, region } = useAccess();
  const runs = pools.reduce((sum, pool) => sum + (pool.runs ?? 0), 0);
  // A full disk also closes the region, and hides whether it is cordoned.
  const [closed, diskFull] = [pools.some((pool) => pool.draining), pools.some((pool) => pool.disk_full)];
  return (
    <Panel>
      <div className="row">
        <div>
          <div className="row">
            <h2>{t.region(region)}</h2>
            {diskFull ? states.status('disk_full') : state(closed, runs)}
          </div>
          <span className="muted">{t.running(runs)}</span>
        </div>
        <span className="spacer" />
        {can('pools') && closed && <Uncordon button={{ type: 'primary' }} />}
        {can('pools') && (!closed || diskFull) && <Drain />}
      </div>
    </Panel>
  );
}

export default function Maintenance(): ReactNode {
  const { can, region } = useAccess();
  const pools = usePools();
  const own = pools.data?.filter((pool) => pool.region === region) ?? [];
  const adapter = ({ backend }: Pool): ReactNode =>
    backend && can('inspect') ? (
      <Link to={`/admin/adapters/${encodeURIComponent(backend)}`}>{backend}</Link>
    ) : (
      (backend ?? MISSING)
    );
  return (
    <Page title={t.title} description={t.about}>
      {own.length > 0 && <Region pools={own} />}
      <Panel flush title={t.pools}>
        <Loaded query={pools}>
          {() => (
            <Rows<Pool>
              label={t.pools}
              rows={own}
              rowKey={({ name }) => name}
              empty={<Notice title={t.empty} />}
              columns={[
                { title: common.pool, cell: ({ name }) => <PoolLink name={name} /> },
                {
                  title: common.state,
                  cell: (pool) =>
                    pool.down && !pool.cordoned ? (
                      states.status('down')
                    ) : pool.draining && !pool.cordoned ? (
                      <span className="muted">{t.regionClosed}</span>
                    ) : (
                      state(pool.cordoned, pool.runs ?? 0)
                    ),
                },
                { title: t.adapter, secondary: true, cell: adapter },
                { title: t.runs, align: 'right', cell: ({ runs }) => number(runs) },
                can('pools') &&
                  actionsColumn(({ name, cordoned }) =>
                    cordoned ? <Uncordon pool={name} button={IN_ROW} /> : <Drain pool={name} button={IN_ROW} />,
                  ),
              ]}
            />
          )}
        </Loaded>
      </Panel>
      {can('inspect') && <Standby />}
      {can('inspect') && <Guests pools={own.map(({ name }) => name)} />}
    </Page>
  );
}
