/** How a region is reached, and its connection to each other member. */

import { Button, Select } from 'antd';
import type { ReactNode } from 'react';
import { http } from '@/api/client';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { useAction } from '@/ui/actions';
import { Rows } from '@/ui/DataTable';
import { duration, MISSING, percent } from '@/ui/format';
import { ManualLink } from '@/ui/ManualLink';
import { Facts, Panel } from '@/ui/Page';
import { actionsColumn } from '@/ui/rowActions';
import { Loaded, Notice } from '@/ui/states';
import { Status } from '@/ui/Status';
import { useQueryParams } from '@/ui/url';
import { Described, NodeText } from '../parts';
import { dialler, p, pathName, rate, usePaths, type NodePaths, type PeerPaths } from './paths';
import { PathTest } from './PathTest';
import { connections, w, type Member } from './roster';

const t = texts({
  seenFrom: ['Seen from', '观察区域'],
  reached: [(region: string) => `How ${region} is reached`, (region: string) => `其他成员如何连接 ${region}`],
  unchecked: ['No member has tried to dial it yet.', '尚无成员尝试向其发起连接。'],
  checkedBy: [(regions: string) => `Checked by ${regions}.`, (regions: string) => `由 ${regions} 检测。`],
  check: ['Check again', '重新检测'],
  open: ['Can be dialled', '可接入'],
  closed: ['Only dials out', '仅可向外连接'],
  observed: ['Seen as', '对外地址'],
  reachable: ['Reached at', '可接入的地址'],
  relays: ['Relays for others', '为其他成员中继'],
  connections: ['Connections', '连接'],
  transfers: ['Transfers', '数据传输'],
  rate: ['Last tested rate', '上次测试速率'],
  remedy: ['Remedy', '处理建议'],
  alone: ['No other members', '没有其他成员'],
  silent: ['This region does not report its paths', '该区域未报告其路径'],
  silentHint: ['It is unreachable.', '该区域不可达。'],
  checkStarted: ['The paths are being checked', '正在检查网络路径'],
});

function Reachability({ view, mayTest }: { view: NodePaths; mayTest: boolean }): ReactNode {
  const { checked_by, observed_addresses, reachable_addresses, udp, tcp } = view.reachability;
  const check = useAction(() => http.POST('/v1/paths/check', { body: {} }), t.checkStarted);
  const isChecked = checked_by.length > 0;
  const status = (isOpen: boolean): ReactNode =>
    isChecked && <Status tone={isOpen ? 'success' : 'neutral'}>{isOpen ? t.open : t.closed}</Status>;
  const button = mayTest && view.peers.length > 0 && (
    <Button loading={check.pending} onClick={() => check.run()}>
      {t.check}
    </Button>
  );
  return (
    <Panel
      title={t.reached(view.region)}
      description={isChecked ? t.checkedBy(checked_by.join(', ')) : t.unchecked}
      actions={button}
    >
      <Facts
        items={[
          ['UDP', status(udp)],
          ['TCP', status(tcp)],
          [t.observed, observed_addresses.join(', ')],
          [t.relays, view.relays ? common.yes : common.no],
          [t.reachable, reachable_addresses.length > 0 && <code>{reachable_addresses.join(', ')}</code>, 'line'],
        ]}
      />
    </Panel>
  );
}

function Connections({ view, mayTest }: { view: NodePaths; mayTest: boolean }): ReactNode {
  const described = (path: PeerPaths['control'], region: string): ReactNode =>
    path && <Described note={dialler(path, view.region, region)}>{pathName(path)}</Described>;
  return (
    <Panel flush title={t.connections} actions={<ManualLink page="docs/operate/network.md" />}>
      <Rows<PeerPaths>
        label={t.connections}
        rows={view.peers}
        rowKey={({ region }) => region}
        empty={<Notice title={t.alone} />}
        columns={[
          { title: common.region, sorter: (a, b) => a.region.localeCompare(b.region), cell: ({ region }) => region },
          { title: p.path, cell: ({ control, region }) => described(control, region) ?? connections.status('away') },
          { title: t.transfers, secondary: true, cell: ({ bulk, region }) => described(bulk, region) ?? MISSING },
          { title: w.roundTrip, align: 'right', cell: ({ control, rtt_ms }) => duration(control && rtt_ms) },
          { title: p.loss, align: 'right', cell: ({ control, loss }) => percent(control && loss) },
          { title: t.rate, align: 'right', secondary: true, cell: ({ bytes_per_second }) => rate(bytes_per_second) },
          { title: p.congestion, secondary: true, cell: ({ congestion_control }) => congestion_control ?? MISSING },
          { title: t.remedy, wrap: true, cell: ({ remedy }) => (remedy ? <NodeText text={remedy} /> : MISSING) },
          mayTest && actionsColumn(({ region }: PeerPaths) => <PathTest region={region} />),
        ]}
      />
    </Panel>
  );
}

export function Network({ members }: { members: Member[] }): ReactNode {
  const { can, region: own } = useAccess();
  const [{ from = own }, change] = useQueryParams();
  const paths = usePaths(from);
  const mayTest = can('pools') && from === own;
  const regions = members.filter(({ state }) => state === 'active' || state === 'suspended');
  return (
    <>
      <label className="row">
        {t.seenFrom}
        <Select
          value={from}
          popupMatchSelectWidth={false}
          options={regions.map(({ region }) => ({ value: region, label: region }))}
          onChange={(region) => change({ from: region === own ? null : region })}
        />
      </label>
      <Loaded query={paths}>
        {(view) =>
          view ? (
            <>
              <Reachability view={view} mayTest={mayTest} />
              <Connections view={view} mayTest={mayTest} />
            </>
          ) : (
            <Panel>
              <Notice title={t.silent}>{t.silentHint}</Notice>
            </Panel>
          )
        }
      </Loaded>
    </>
  );
}
