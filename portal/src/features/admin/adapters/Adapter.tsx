import { Alert } from 'antd';
import type { ReactNode } from 'react';
import { useParams } from 'react-router';
import { api, POLL, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { labels, texts } from '@/i18n';
import { common } from '@/i18n/common';
import { Rows } from '@/ui/DataTable';
import { duration, MISSING, number } from '@/ui/format';
import { Facts, Page, Panel } from '@/ui/Page';
import { Loaded, Notice } from '@/ui/states';
import { UrlTabs } from '@/ui/UrlTabs';
import { Chips, NodeLines, PoolLink } from '../parts';
import { Conformance } from './Conformance';
import { PluginActions } from './PluginActions';
import { PluginLog } from './PluginLog';
import { adapterOrigin, health, w } from './words';

const t = texts({
  overview: ['Overview', '概览'],
  log: ['Log', '日志'],
  test: ['Conformance test', '一致性测试'],
  notes: ['The adapter is not ready', '适配器未就绪'],
  failure: ['Last failure', '最近一次故障'],
  firmness: ['Its offers', '报价方式'],
  abilities: ['Capabilities', '能力'],
  starts: ['Process starts', '进程启动次数'],
  failures: ['Process failures', '进程故障次数'],
  program: ['Program', '程序'],
  current: ['Current version', '当前版本摘要'],
  previous: ['Version before the last swap', '上次替换前的版本摘要'],
  processes: ['Processes', '进程'],
  number: ['Number', '序号'],
  place: ['Runs as', '运行位置'],
  uptime: ['Uptime', '运行时长'],
  inFlight: ['Calls in flight', '进行中的调用'],
  answered: ['Calls completed', '已完成的调用'],
  noProcess: ['No process is running', '没有正在运行的进程'],
  history: ['History', '历史'],
  newestFirst: ['Newest first', '最新的在前'],
});

const firmness = labels({
  held: ['Held by the node', '由节点锁定算力'],
  reserved: ['Reserved on the platform', '在平台上预留算力'],
  estimate: ['Estimated', '估算'],
});

const ABILITIES = ['runs_commands', 'runs_images', 'gangs', 'reserves', 'provisions', 'stops_on_lapse'] as const;

const ability = labels({
  runs_commands: ['Runs commands', '运行命令'],
  runs_images: ['Runs container images', '运行容器镜像'],
  gangs: ['Runs on several servers', '多机任务'],
  reserves: ['Reserves capacity', '预留算力'],
  provisions: ['Creates machines', '创建主机'],
  stops_on_lapse: ['Stops runs whose lease expires', '租约到期自动停止'],
  volumes: ['Scratch volumes', '临时存储卷'],
});

function Plugin({ plugin }: { plugin: Schema['PluginDetail'] }): ReactNode {
  const digest = (text?: string | null): ReactNode => text && <code>{text}</code>;
  return (
    <>
      <Panel flush title={t.processes}>
        <Rows
          label={t.processes}
          rows={plugin.processes}
          rowKey={(process) => process.number}
          empty={<Notice title={t.noProcess} />}
          columns={[
            { title: t.number, cell: (process) => process.number },
            { title: common.state, cell: health },
            { title: t.place, cell: ({ place }) => <span lang="en">{place}</span> },
            { title: w.version, secondary: true, cell: ({ version }) => version },
            { title: t.uptime, align: 'right', cell: ({ up_ms }) => duration(up_ms) },
            { title: t.inFlight, align: 'right', secondary: true, cell: ({ calls }) => number(calls) },
            { title: t.answered, align: 'right', secondary: true, cell: ({ answers }) => number(answers) },
          ]}
        />
      </Panel>
      <div className="with-aside">
        <Panel title={t.history} description={t.newestFirst}>
          {plugin.history.length > 0 ? <NodeLines lines={plugin.history.toReversed()} /> : MISSING}
        </Panel>
        <Panel title={t.program}>
          <Facts
            items={[
              [t.starts, number(plugin.starts)],
              [t.failures, number(plugin.failures)],
              [t.current, digest(plugin.sha256), 'line'],
              [t.previous, digest(plugin.previous_sha256), 'line'],
            ]}
          />
        </Panel>
      </div>
    </>
  );
}

function Overview({ adapter, plugin }: Schema['AdapterDetail']): ReactNode {
  const abilities = [...ABILITIES.filter((name) => adapter[name]), ...(adapter.volumes === 'none' ? [] : ['volumes'])];
  return (
    <>
      {plugin?.reason && (
        <Alert
          type={adapter.ready ? 'warning' : 'error'}
          showIcon
          title={t.failure}
          description={<span lang="en">{plugin.reason}</span>}
        />
      )}
      {!adapter.ready && adapter.notes.length > 0 && (
        <Alert type="warning" showIcon title={t.notes} description={<NodeLines lines={adapter.notes} />} />
      )}
      <div className="columns">
        <Panel title={common.details}>
          <Facts
            items={[
              [w.backend, adapter.backend],
              [w.version, adapter.version],
              [w.origin, adapterOrigin(adapter.origin)],
              [t.firmness, firmness(adapter.firmness)],
              [
                w.pools,
                adapter.pools.length > 0 &&
                  adapter.pools.map((name) => (
                    <div key={name}>
                      <PoolLink name={name} />
                    </div>
                  )),
              ],
            ]}
          />
        </Panel>
        <Panel title={t.abilities}>
          <div className="stack">
            <Chips names={abilities.map((name) => ability(name))} />
            {adapter.ready && adapter.notes.length > 0 && (
              <small className="muted">
                <NodeLines lines={adapter.notes} />
              </small>
            )}
          </div>
        </Panel>
      </div>
      {plugin && <Plugin plugin={plugin} />}
    </>
  );
}

export default function Adapter(): ReactNode {
  const { can } = useAccess();
  const { name = '' } = useParams();
  const query = api.useQuery('get', '/v1/adapters/{adapter}', { params: { path: { adapter: name } } }, POLL);
  return (
    <Loaded query={query}>
      {(detail) => (
        <Page
          title={name}
          badge={health(detail.adapter)}
          back={{ to: '/admin/adapters', label: w.adapters }}
          actions={
            detail.plugin && can('adapters') && <PluginActions adapter={detail.adapter} plugin={detail.plugin} />
          }
        >
          <UrlTabs
            tabs={[
              { key: 'overview', label: t.overview, children: <Overview {...detail} /> },
              Boolean(detail.plugin) && { key: 'log', label: t.log, children: <PluginLog adapter={name} /> },
              { key: 'test', label: t.test, children: <Conformance {...detail} /> },
            ]}
          />
        </Page>
      )}
    </Loaded>
  );
}
