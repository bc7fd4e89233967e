/** The test of all paths to one member, as `causeway member test` runs it. */

import { Alert } from 'antd';
import type { ReactNode } from 'react';
import { body, http, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { Rows } from '@/ui/DataTable';
import { DialogButton } from '@/ui/Dialog';
import { duration, percent } from '@/ui/format';
import { IN_ROW } from '@/ui/rowActions';
import { Status } from '@/ui/Status';
import { Described, NodeLines, NodeText } from '../parts';
import { dialler, p, pathName, rate } from './paths';
import { w } from './roster';

const t = texts({
  test: ['Test', '测试'],
  title: [(region: string) => `Test the paths to ${region}`, (region: string) => `测试到 ${region} 的路径`],
  about: [
    'Tries every path, and sends up to 32 MiB each way over those that work. It takes about 15 seconds.',
    '尝试每条路径，并通过可用的路径双向各发送最多 32 MiB 数据。大约需要 15 秒。',
  ],
  paths: ['Tested paths', '已测试的路径'],
  works: ['Works', '可用'],
  fails: ['Fails', '不可用'],
  control: ['Carries control', '承载控制流量'],
  bulk: ['Carries transfers', '承载数据传输'],
  both: ['Carries control and transfers', '承载控制流量和数据传输'],
  send: ['Send', '发送'],
  receive: ['Receive', '接收'],
  noPath: ['No path works', '没有可用的路径'],
  improve: ['The connection can be improved', '连接可以改进'],
  fine: ['Nothing needs fixing', '无需处理'],
});

type Tested = Schema['PathTestView'];

function outcome({ failure, carries_control, carries_bulk }: Tested): ReactNode {
  if (failure != null) {
    return (
      <Described note={<NodeText text={failure} />}>
        <Status tone="danger">{t.fails}</Status>
      </Described>
    );
  }
  const carries = carries_control ? (carries_bulk ? t.both : t.control) : carries_bulk && t.bulk;
  return (
    <Described note={carries}>
      <Status tone="success">{t.works}</Status>
    </Described>
  );
}

function Verdict({ paths, remedies }: Schema['PeerTestView']): ReactNode {
  const description = remedies.length > 0 && <NodeLines lines={remedies} />;
  if (paths.every(({ failure }) => failure != null)) {
    return <Alert type="error" showIcon title={t.noPath} description={description} />;
  }
  if (description) return <Alert type="warning" showIcon title={t.improve} description={description} />;
  return <Alert type="success" showIcon title={t.fine} />;
}

function Result({ test }: { test: Schema['PeerTestView'] }): ReactNode {
  const { region: own } = useAccess();
  return (
    <div className="stack dialog">
      <Verdict {...test} />
      <Rows
        label={t.paths}
        rows={test.paths}
        rowKey={(row) => test.paths.indexOf(row)}
        empty={null}
        columns={[
          {
            title: p.path,
            cell: ({ path }) => <Described note={dialler(path, own, test.region)}>{pathName(path)}</Described>,
          },
          { title: common.state, wrap: true, cell: outcome },
          { title: w.roundTrip, align: 'right', cell: ({ rtt_ms }) => duration(rtt_ms) },
          { title: p.loss, align: 'right', cell: ({ loss }) => percent(loss) },
          {
            title: t.send,
            align: 'right',
            cell: (row) => <Described note={row.congestion_control}>{rate(row.send_bytes_per_second)}</Described>,
          },
          {
            title: t.receive,
            align: 'right',
            cell: (row) => (
              <Described note={row.peer_congestion_control}>{rate(row.receive_bytes_per_second)}</Described>
            ),
          },
        ]}
      />
    </div>
  );
}

export function PathTest({ region }: { region: string }): ReactNode {
  const params = { path: { member: region } };
  return (
    <DialogButton
      label={t.test}
      title={t.title(region)}
      description={t.about}
      width={880}
      button={IN_ROW}
      onSubmit={() => body(http.POST('/v1/members/{member}/test', { params, body: {} }))}
      result={(test) => <Result test={test} />}
    />
  );
}
