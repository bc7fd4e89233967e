/** The machines that the user's projects rent in any region and, for operators, those that this region hosts. */

import { useQuery } from '@tanstack/react-query';
import type { ReactNode } from 'react';
import { Link } from 'react-router';
import { body, http, POLL } from '@/api/client';
import { allPages, usePools } from '@/api/lists';
import { useAccess } from '@/api/session';
import { quoted, QuotedButton, type Quoted } from '@/features/billing/QuotedDialog';
import { texts } from '@/i18n';
import { CopyButton } from '@/ui/Copy';
import { Rows } from '@/ui/DataTable';
import { DialogButton } from '@/ui/Dialog';
import { money } from '@/ui/format';
import { Page, Panel } from '@/ui/Page';
import { actionsColumn, IN_ROW } from '@/ui/rowActions';
import { Loaded, Notice } from '@/ui/states';
import { Hosted } from './Hosted';
import { factColumns, machineState, nameOf, words, type Machine } from './machine';
import { Operations } from './Operations';
import { CreateMachine, ResizeMachine } from './Order';
import { Provision } from './Provision';

const t = texts({
  title: ['Machines', '主机'],
  about: [
    'Virtual machines and servers in any region, which a project keeps until it deletes them.',
    '项目在任意区域租用的虚拟机或服务器，删除前一直保留。',
  ],
  none: ['There are no machines', '暂无主机'],
  needsRole: ['Renting a machine needs the role machine-user', '租用主机需要 machine-user 角色'],
  askOwner: ["Ask your project's owner for it.", '请联系项目负责人授予该角色。'],
  workspace: ['Use a workspace instead', '改用工作空间'],
  access: ['Access', '访问方式'],
  order: ['Work order and login', '工单与登录信息'],
  start: ['Start', '开机'],
  restart: ['Restart', '重启'],
  stopEffect: [
    (price: string) => `Its programs end, and its disk stays. It then costs ${price} an hour.`,
    (price: string) => `主机上的程序将结束，磁盘保留。关机后每小时费用为 ${price}。`,
  ],
  restartEffect: ['Its programs are interrupted.', '主机上运行的程序将被中断。'],
  deleteEffect: ['The machine and its data are deleted, and cannot be restored.', '主机及其数据将被删除，且无法恢复。'],
});

const MANUAL = 'manual';

/** `isManual` is for a machine that people prepare, which can only be deleted. */
function Actions({ machine, isManual }: { machine: Machine; isManual: boolean }): ReactNode {
  const { id, project, state, currency } = machine;
  const target = { headers: { 'X-Project': project }, params: { path: { machine: id } } };
  const dialog = (label: string) => ({ label, title: `${label} ${nameOf(machine)}`, project, button: IN_ROW });
  const isRunning = state === 'ready' && !isManual;
  const isStopped = state === 'stopped' && !isManual;

  const quoteStart = async (): Promise<Quoted<{ data?: Machine }>> => {
    const request = { ...target, body: {} };
    const quote = await body(http.POST('/v1/machines/{machine}/start:quote', request));
    return quoted(quote, (query) =>
      http.POST('/v1/machines/{machine}/start', { ...request, params: { ...target.params, query } }),
    );
  };

  return (
    <>
      {isStopped && <QuotedButton {...dialog(t.start)} done={machineState} ask={quoteStart} />}
      {isRunning && (
        <DialogButton
          {...dialog(words.stop)}
          description={t.stopEffect(money(machine.stopped_hour_micro, currency))}
          done={machineState}
          onSubmit={() => http.POST('/v1/machines/{machine}/stop', { ...target, body: {} })}
        />
      )}
      {isRunning && (
        <DialogButton
          {...dialog(t.restart)}
          description={t.restartEffect}
          done={machineState}
          onSubmit={() => http.POST('/v1/machines/{machine}/restart', { ...target, body: {} })}
        />
      )}
      {(isRunning || isStopped) && <ResizeMachine machine={machine} />}
      {state !== 'deleting' && (
        <DialogButton
          {...dialog(words.delete)}
          danger
          description={t.deleteEffect}
          done={machineState}
          onSubmit={() => http.DELETE('/v1/machines/{machine}', target)}
        />
      )}
    </>
  );
}

function name(machine: Machine): ReactNode {
  return (
    <>
      <code title={machine.id}>{nameOf(machine)}</code>
      <div className="muted">{machine.project}</div>
    </>
  );
}

function Access({ machine, hasOrder }: { machine: Machine; hasOrder: boolean }): ReactNode {
  const { name, project, state, addresses, handle } = machine;
  const command = `causeway ssh ${name} --project ${project}`;

  return (
    <>
      {state === 'ready' && (
        <div>
          <code>{command}</code>
          <CopyButton text={command} />
        </div>
      )}
      <div className="mono muted">{addresses.join(', ')}</div>
      {hasOrder && <Link to={`/supply/orders${handle && `/${handle}`}`}>{t.order}</Link>}
    </>
  );
}

function Rented(): ReactNode {
  const pools = usePools().data ?? [];
  const machines = useQuery({
    queryKey: ['all', '/v1/machines'],
    queryFn: ({ signal }) =>
      allPages((page) => http.GET('/v1/machines', { params: { query: { ...page, all_projects: true } }, signal })),
    ...POLL,
  });

  const isManual = ({ region, pool, lead_time_s }: Machine): boolean =>
    lead_time_s != null || pools.some((one) => one.region === region && one.name === pool && one.backend === MANUAL);
  // A work order stays in the region that provides the machine.
  const hasOrder = (machine: Machine): boolean => isManual(machine) && machine.region === machine.origin;

  return (
    <Panel flush>
      <Loaded query={machines}>
        {(rows) => (
          <Rows<Machine>
            label={t.title}
            rows={rows}
            rowKey={({ id }) => id}
            empty={<Notice title={t.none} />}
            columns={[
              { title: words.machine, cell: name },
              { title: words.place, secondary: true, cell: ({ region, pool }) => `${region} / ${pool}` },
              ...factColumns(),
              { title: t.access, wrap: true, cell: (row) => <Access machine={row} hasOrder={hasOrder(row)} /> },
              actionsColumn((row) => <Actions machine={row} isManual={isManual(row)} />),
            ]}
          />
        )}
      </Loaded>
    </Panel>
  );
}

export default function Machines(): ReactNode {
  const { region, can, canAnywhere } = useAccess();
  const rents = canAnywhere('machines');

  // In other pools, the node would go on offering a machine's capacity to tasks.
  const pools = (usePools().data ?? []).filter(
    (pool) => pool.region === region && (pool.backend === MANUAL || pool.firmness === 'estimate'),
  );
  const actions = (
    <>
      {pools.length > 0 && <Provision pools={pools} />}
      <CreateMachine />
    </>
  );

  return (
    <Page title={t.title} description={t.about} actions={rents && actions}>
      {rents && <Rented />}
      {!rents && !can('inspect') && (
        <Panel>
          <Notice title={t.needsRole} action={canAnywhere('view') && <Link to="/tasks/workspaces">{t.workspace}</Link>}>
            {t.askOwner}
          </Notice>
        </Panel>
      )}
      {can('inspect') && <Hosted />}
      {rents && <Operations />}
    </Page>
  );
}
