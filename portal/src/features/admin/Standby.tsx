/** The region's standby node. */

import { Alert } from 'antd';
import type { ReactNode } from 'react';
import { api, POLL, type Schema } from '@/api/client';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { enumeration } from '@/ui/enumeration';
import { bytes, duration } from '@/ui/format';
import { ManualLink } from '@/ui/ManualLink';
import { NodeDetail } from '@/ui/NodeDetail';
import { Facts, Panel } from '@/ui/Page';
import { Loaded, Notice } from '@/ui/states';

const t = texts({
  title: ['Standby node', '备用节点'],
  none: ['This region has no standby', '本区域没有备用节点'],
  noneHint: [
    "A standby keeps a copy of the region's data on a second machine, and takes over if this node fails.",
    '备用节点在另一台机器上保存本区域数据的副本，并在本节点故障时接管。',
  ],
  takeover: ['If this node fails', '本节点故障时'],
  automatic: ['The standby takes over by itself', '备用节点自动接管'],
  byHand: ['Promote the standby by hand', '需手动切换至备用节点'],
  notReady: ['The standby lacks the latest writes', '备用节点缺少最新数据'],
  address: ['Address', '地址'],
  version: ['Version', '版本'],
  silent: ['Silent for', '已失联'],
  backlog: ['Still to copy', '待复制'],
  generation: ['Generation', '代次'],
  failed: ['Copying or a takeover has failed', '复制或接管失败'],
});

const states = enumeration({
  in_sync: ['In sync', '已同步', 'success'],
  catching_up: ['Catching up', '追赶中', 'accent'],
  unreachable: ['Unreachable', '不可达', 'danger'],
  blocked: ['Writes are blocked', '写入已阻塞', 'danger'],
});

function Pair({ status }: { status: Schema['StandbyStatus'] }): ReactNode {
  const { state, in_sync, automatic, peer, backlog_bytes, generation, last_error } = status;
  const isSilent = state === 'unreachable' || state === 'blocked';
  return (
    <div className="stack">
      {last_error && (
        <Alert showIcon type="warning" title={t.failed} description={<NodeDetail>{last_error}</NodeDetail>} />
      )}
      <Facts
        items={[
          [common.state, states.status(state)],
          [t.takeover, in_sync ? (automatic ? t.automatic : t.byHand) : t.notReady],
          [t.address, peer?.address],
          [t.version, peer?.version],
          [t.silent, isSilent && peer?.silent_ms != null && duration(peer.silent_ms)],
          [t.backlog, backlog_bytes > 0 && bytes(backlog_bytes)],
          [t.generation, generation],
        ]}
      />
    </div>
  );
}

export function Standby(): ReactNode {
  const query = api.useQuery('get', '/v1/standby', {}, POLL);
  return (
    <Panel title={t.title} actions={<ManualLink page="docs/operate/standby.md" />}>
      <Loaded query={query}>
        {(status) =>
          status.state === 'none' ? (
            <Notice title={t.none} action={<code>causeway standby invite</code>}>
              {t.noneHint}
            </Notice>
          ) : (
            <Pair status={status} />
          )
        }
      </Loaded>
    </Panel>
  );
}
