/** The machines that projects have ordered from this region's platforms, and the operations on them. */

import { useQuery } from '@tanstack/react-query';
import type { ReactNode } from 'react';
import { Link } from 'react-router';
import { http, POLL } from '@/api/client';
import { allPages, usePools } from '@/api/lists';
import { useAccess } from '@/api/session';
import { hardware } from '@/features/supply/orders/labels';
import { labels, texts } from '@/i18n';
import { common } from '@/i18n/common';
import { Rows } from '@/ui/DataTable';
import { DialogButton } from '@/ui/Dialog';
import { enumeration } from '@/ui/enumeration';
import { MISSING } from '@/ui/format';
import { Page, Panel } from '@/ui/Page';
import { actionsColumn, IN_ROW } from '@/ui/rowActions';
import { Loaded, Notice } from '@/ui/states';
import { Reason, Status } from '@/ui/Status';
import { Time } from '@/ui/Time';
import { begin, isOpen, machinesOf, type Machine, type Operation } from './operations';
import { OrderMachine } from './OrderMachine';

const t = texts({
  title: ['Machines', '主机'],
  about: [
    'Virtual machines and servers of this region that a project keeps until it releases them.',
    '项目在本区域申请的虚拟机或服务器，释放前一直保留。',
  ],
  machine: ['Machine', '主机'],
  hardware: ['Hardware', '配置'],
  address: ['Address', '地址'],
  order: ['Work order and login', '工单与登录信息'],
  none: ['There are no machines', '暂无主机'],
  noPool: [
    'This region has no pool that provides machines. That takes a cloud or a pool that people operate.',
    '本区域没有可提供主机的资源池。需要接入云平台或人工资源池。',
  ],
  operations: ['Latest operations', '最近的操作'],
  operation: ['Operation', '操作类型'],
});

const verbName = labels({
  provision: ['Create', '创建'],
  modify: ['Resize', '变更配置'],
  start: ['Start', '开机'],
  stop: ['Stop', '关机'],
  restart: ['Restart', '重启'],
  release: ['Release', '释放'],
  reserve: ['Reserve', '预留'],
  unreserve: ['End reservation', '取消预留'],
});

const effect = labels({
  start: ['It is charged in full again.', '开机后恢复全额计费。'],
  stop: ['A stopped machine pays only for its storage.', '关机后只收取存储费用。'],
  restart: ['Its programs are interrupted.', '主机上运行的程序将被中断。'],
  release: ['The machine and its data are deleted, and cannot be restored.', '主机及其数据将被删除，且无法恢复。'],
});

const machineStates = enumeration({
  pending: ['Being prepared', '准备中', 'accent'],
  ready: ['Ready', '就绪', 'success'],
  stopped: ['Stopped', '已关机'],
  failed: ['Failed', '故障', 'danger'],
});

const operationStates = enumeration({
  waiting: ['Waiting', '等待中', 'warning'],
  working: ['In progress', '进行中', 'accent'],
  done: ['Done', '已完成', 'success'],
  failed: ['Failed', '失败', 'danger'],
});

const MANUAL = 'manual';
const OPERATIONS_SHOWN = 20;

function verbsOf({ latest, observed }: Machine): string[] {
  if (isOpen(latest)) return latest.verb === 'release' ? [] : ['release'];
  const power =
    latest.adapter === MANUAL ? [] : { ready: ['stop', 'restart'], stopped: ['start'] }[observed?.state ?? ''];
  return [...(power ?? []), 'release'];
}

function actions(machine: Machine): ReactNode {
  const { adapter, resource } = machine.latest;
  return verbsOf(machine).map((verb) => (
    <DialogButton
      key={verb}
      danger={verb === 'release'}
      label={verbName(verb)}
      title={`${verbName(verb)} ${resource}`}
      description={effect(verb)}
      button={IN_ROW}
      onSubmit={() => begin({ adapter, resource, verb })}
    />
  ));
}

function name({ resource }: Operation): ReactNode {
  return <code title={resource}>{resource.slice(-8)}</code>;
}

function state({ latest, observed }: Machine): ReactNode {
  if (isOpen(latest) && latest.verb !== 'provision') return <Status tone="accent">{verbName(latest.verb)}…</Status>;
  return machineStates.status(observed?.state ?? 'pending');
}

function address({ latest, observed }: Machine): ReactNode {
  return (
    <>
      <div className="mono">{observed?.addresses.join(', ') || MISSING}</div>
      {latest.adapter === MANUAL && (
        <Link to={`/supply/orders${observed?.handle ? `/${observed.handle}` : ''}`}>{t.order}</Link>
      )}
    </>
  );
}

export default function Machines(): ReactNode {
  const { region } = useAccess();
  // In other pools, the node would go on offering a machine's capacity to tasks.
  const pools = usePools().data?.filter(
    (pool) => pool.region === region && (pool.backend === MANUAL || pool.firmness === 'estimate'),
  );
  const operations = useQuery({
    queryKey: ['all', '/v1/operations'],
    queryFn: ({ signal }) => allPages((query) => http.GET('/v1/operations', { params: { query }, signal })),
    ...POLL,
  });
  return (
    <Page title={t.title} description={t.about} actions={<OrderMachine pools={pools ?? []} />}>
      <Loaded query={operations}>
        {(all) => (
          <>
            <Panel flush>
              <Rows<Machine>
                label={t.title}
                rows={machinesOf(all)}
                rowKey={({ latest }) => latest.resource}
                empty={<Notice title={t.none}>{pools?.length === 0 && t.noPool}</Notice>}
                columns={[
                  { title: t.machine, cell: ({ latest }) => name(latest) },
                  { title: common.project, secondary: true, cell: ({ latest }) => latest.project },
                  { title: common.state, cell: state },
                  {
                    title: t.hardware,
                    secondary: true,
                    cell: ({ observed }) => (observed ? hardware({ need: observed.has, servers: 1 }) : MISSING),
                  },
                  { title: t.address, cell: address },
                  actionsColumn(actions),
                ]}
              />
            </Panel>
            {all.length > 0 && (
              <Panel flush title={t.operations}>
                <Rows<Operation>
                  label={t.operations}
                  rows={all.slice(0, OPERATIONS_SHOWN)}
                  rowKey={({ id }) => id}
                  empty={null}
                  columns={[
                    { title: t.machine, cell: name },
                    { title: t.operation, cell: ({ verb }) => verbName(verb) },
                    { title: common.state, cell: (row) => operationStates.status(row.state) },
                    { title: common.user, secondary: true, cell: ({ principal }) => principal },
                    { title: common.time, secondary: true, cell: ({ begun_at }) => <Time value={begun_at} /> },
                    { title: common.reason, wrap: true, cell: ({ reason }) => reason && <Reason {...reason} /> },
                  ]}
                />
              </Panel>
            )}
          </>
        )}
      </Loaded>
    </Page>
  );
}
