/** The first tab of a task: what it runs and where, what it used and cost, and what came of it. */

import type { ReactNode } from 'react';
import { Link } from 'react-router';
import { api, POLL } from '@/api/client';
import { useAccess } from '@/api/session';
import { Totals } from '@/features/billing/amounts';
import { labels, texts } from '@/i18n';
import { common } from '@/i18n/common';
import { CodeBlock } from '@/ui/Copy';
import { bytes, dateTime, duration, MISSING, number } from '@/ui/format';
import { Facts, Panel, Stat } from '@/ui/Page';
import { Loaded } from '@/ui/states';
import { Reason } from '@/ui/Status';
import { scriptOf, usePurchase, useSpec } from '../document';
import { commitText, metricText, type Run } from '../list/runs';
import { LogTail } from '../logs/LogTail';
import { Purchase } from '../Purchase';
import { hasEnded, isDeferred, isUnreachable, PoolLink, taskPath, useNow, type Task } from '../task';
import { joinWords } from '../words';
import { CheckpointNotes, Checkpoints } from './Checkpoints';
import { Chips } from './Chips';
import { FailureLog } from './FailureLog';
import { Outputs } from './Outputs';
import { Reports } from './Reports';
import { Timeline, useEvents } from './Timeline';

function expiryText(row?: { results_expire_at?: string | null; unfetched?: string[] }): string | undefined {
  if (row?.results_expire_at) return dateTime(row.results_expire_at);
  return row?.unfetched?.length ? t.afterDownload : undefined;
}

const t = texts({
  metrics: ['Metrics', '指标'],
  expire: ['Results expire', '结果过期时间'],
  afterDownload: ['Not before their download', '下载之前不会过期'],
  commit: ['Commit', '代码版本'],
  notPlaced: ['Not placed', '未调度'],
  wait: ['Wait', '等待时间'],
  program: ['Program', '程序'],
  left: ['Time left', '剩余时间'],
  untilLimit: ['Until the time limit', '距运行时限'],
  allRuns: ['Of all runs', '历次运行合计'],
  unconfirmed: ['Includes time without contact', '含失联时间'],
  lostFree: ['Lost runs are free', '丢失的运行不计费'],
  runTime: ['Duration', '运行时长'],
  exitCode: [(code: number) => `Exit code ${code}`, (code: number) => `退出码 ${code}`],
  signal: [(signal: number) => `Signal ${signal}`, (signal: number) => `信号 ${signal}`],
  cost: ['Cost', '费用'],
  costSoFar: ['Cost so far', '当前费用'],
  lastLines: ['Last log lines', '最新日志'],
  submitted: ['Submitted', '提交时间'],
  started: ['Started', '开始时间'],
  ended: ['Ended', '结束时间'],
  origin: ['Origin', '发起区域'],
  serverClass: ['Server class', '服务器规格'],
  variant: ['Variant', '备选配置'],
  custodians: ['Stored in', '托管区域'],
  holder: ['Managed by', '当前管理方'],
  inputs: ['Inputs', '输入文件'],
  usage: ['Usage', '资源用量'],
  wall: ['Program time', '程序运行时间'],
  cpu: ['Processor time', 'CPU 时间'],
  memory: ['Peak memory', '内存峰值'],
  carbon: ['Energy and carbon', '能耗与碳排放'],
  energy: ['Energy, estimated', '能耗（估算）'],
  emissions: ['Emissions, estimated', '碳排放（估算）'],
  intensity: ['Carbon intensity', '碳强度'],
  assumed: ['Carbon intensity, assumed', '碳强度（假定值）'],
  runs: ['Runs', '历次运行'],
  run: [(run: number) => `Run ${run}`, (run: number) => `第 ${run} 次`],
});

const costState = labels({
  confirmed: ['Signed by buyer and provider', '双方已确认'],
  interim: ['Estimate', '估算值'],
  running: ['Estimate', '估算值'],
  unconfirmed: ['Not yet confirmed', '尚待确认'],
  disputed: ['Disputed', '存在争议'],
});

const inputsKept = labels({
  copied: ['Replicated', '已复制到托管区域'],
  unconfirmed: ['Copies not confirmed', '副本尚未确认'],
  origin_only: ['Only at the origin', '仅存于发起区域'],
});

function exit({ exit_code, signal }: Pick<Task, 'exit_code' | 'signal'>): string | undefined {
  if (signal != null) return t.signal(signal);
  return exit_code == null ? undefined : t.exitCode(exit_code);
}

function Cost({ task }: { task: Task }): ReactNode {
  const { data } = api.useQuery(
    'get',
    '/v1/tasks/{id}/cost',
    { params: { path: { id: task.id } } },
    // Receipts are signed after the task's last event.
    {
      refetchInterval: ({ state }) =>
        hasEnded(task) && state.data?.totals.every((total) => total.state === 'confirmed')
          ? false
          : POLL.refetchInterval,
    },
  );
  const totals = data?.totals ?? [];
  const notes = new Set(totals.map((total) => costState(total.state)));
  if (task.ended_runs?.some(({ logs, reason }) => !logs && reason?.code !== 'cancelled')) notes.add(t.lostFree);
  return (
    <Stat
      label={hasEnded(task) ? t.cost : t.costSoFar}
      value={totals.length > 0 ? <Totals totals={totals} /> : MISSING}
      note={[...notes].join(' · ')}
    />
  );
}

export function Program({ task }: { task: Task }): ReactNode {
  const [spec, purchase] = [useSpec(task.id), usePurchase(task.id)];
  const command = spec.data && (scriptOf(spec.data)?.trimEnd() ?? joinWords(spec.data.command ?? []));
  return (
    <Panel title={t.program} description={spec.data?.image}>
      <div className="stack task-program">
        {command && <CodeBlock text={command} />}
        <Loaded query={purchase}>{(bought) => <Purchase purchase={bought} />}</Loaded>
      </div>
    </Panel>
  );
}

/** Sums the times from the task's events, because it may wait and run several times. */
function Times({ task }: { task: Task }): ReactNode {
  const [events = [], limitS] = [useEvents(task.id).data, usePurchase(task.id).data?.max_runtime_s];
  const now = useNow(!hasEnded(task));
  const show = (ms: number): string => duration(Math.max(0, ms < 1000 ? ms : Math.round(ms / 1000) * 1000));
  const timeIn = (...states: string[]): string => {
    const spans = events.flatMap(({ at, state }, index) => {
      const end = events[index + 1]?.at ?? task.ended_at;
      return states.includes(state) ? [(end ? Date.parse(end) : now) - Date.parse(at)] : [];
    });
    return spans.length > 0 ? show(spans.reduce((sum, ms) => sum + ms)) : MISSING;
  };
  const started = task.state === 'running' && events[events.findLastIndex(({ state }) => state !== 'running') + 1];
  // The end of a short run can be the first report of it.
  const runTime = task.runs === 1 && task.usage ? duration(task.usage.wall_ms) : timeIn('running');
  return (
    <>
      <Stat label={t.wait} value={timeIn('pending', 'placing', 'staging')} />
      <Stat
        label={t.runTime}
        value={runTime}
        note={isUnreachable(task) ? t.unconfirmed : (exit(task) ?? (task.runs > 1 && t.allRuns))}
      />
      {started && !isUnreachable(task) && limitS !== undefined && (
        <Stat label={t.left} value={show(Date.parse(started.at) + limitS * 1000 - now)} note={t.untilLimit} />
      )}
    </>
  );
}

function Figures({ task }: { task: Task }): ReactNode {
  const { can, region } = useAccess();
  const { place } = task;
  return (
    <div className="stats">
      <Stat
        label={common.region}
        value={place?.region ?? MISSING}
        note={place ? <PoolLink {...place} /> : t.notPlaced}
      />
      <Times task={task} />
      {task.origin === region && can('cost', task.project) && <Cost task={task} />}
    </div>
  );
}

function useRow({ id }: Task): Run | undefined {
  return api.useQuery('get', '/v1/tasks/{id}/row', { params: { path: { id } } }).data;
}

function Metrics({ task }: { task: Task }): ReactNode {
  const metrics = Object.entries(useRow(task)?.metrics ?? {});
  if (metrics.length === 0) return null;
  return (
    <Panel title={t.metrics} description="metrics.json">
      <Facts items={metrics.map(([name, value]) => [name, metricText(value)])} />
    </Panel>
  );
}

export function About({ task }: { task: Task }): ReactNode {
  const { place, project = '' } = task;
  const row = useRow(task);
  return (
    <Panel title={common.details}>
      <Facts
        items={[
          [common.project, <Link to={`/tasks?project=${encodeURIComponent(project)}`}>{project}</Link>],
          [common.user, <Link to={`/tasks?user=${encodeURIComponent(task.principal)}`}>{task.principal}</Link>],
          [t.submitted, dateTime(task.submitted_at)],
          [t.started, task.started_at && dateTime(task.started_at)],
          [t.ended, task.ended_at && dateTime(task.ended_at)],
          [t.expire, expiryText(row)],
          [t.commit, row?.git_commit && <code title={row.git_commit}>{commitText(row.git_commit)}</code>],
          [t.origin, task.origin],
          [t.serverClass, place?.class],
          [t.variant, place?.variant || null],
          [t.custodians, task.custodians.join(', ')],
          [t.holder, task.holder !== task.origin && task.holder],
          [t.inputs, task.inputs_kept !== 'none' && inputsKept(task.inputs_kept)],
        ]}
      />
    </Panel>
  );
}

function Usage({ task: { usage, carbon } }: { task: Task }): ReactNode {
  if (!usage) return null;
  return (
    <Panel title={t.usage}>
      <Facts
        items={[
          [t.wall, duration(usage.wall_ms)],
          [t.cpu, duration(usage.cpu_ms)],
          [t.memory, bytes(usage.memory_peak_bytes)],
        ]}
      />
      {carbon && (
        <details className="task-carbon">
          <summary className="muted">{t.carbon}</summary>
          <Facts
            items={[
              [t.energy, `${number(carbon.energy_mwh / 1000, 3)} Wh`],
              [t.emissions, `${number(carbon.co2e_mg / 1000, 3)} g CO₂e`],
              [carbon.site_states_it ? t.intensity : t.assumed, `${number(carbon.site_g_per_kwh)} g/kWh`],
            ]}
          />
        </details>
      )}
    </Panel>
  );
}

function Runs({ task }: { task: Task }): ReactNode {
  const { can } = useAccess();
  if (task.runs < 2) return null;
  return (
    <Panel title={t.runs}>
      <div className="stack">
        {task.ended_runs?.map((run) => (
          <div key={run.fence}>
            <div className="row">
              {can('logs', task.project) ? (
                <Link to={taskPath(task.id, `tab=logs&run=${run.run}`)}>{t.run(run.run)}</Link>
              ) : (
                t.run(run.run)
              )}
              <span className="muted">{[run.region, exit(run)].filter(Boolean).join(' · ')}</span>
            </div>
            {run.reason && <Reason code={run.reason.code} />}
          </div>
        ))}
      </div>
    </Panel>
  );
}

export function Summary({ task }: { task: Task }): ReactNode {
  const { can } = useAccess();
  const hasResults = can('outputs', task.project) && !isDeferred(task);
  return (
    <>
      <FailureLog task={task} />
      <CheckpointNotes task={task} />
      <Program task={task} />
      <Figures task={task} />
      <div className="with-aside">
        <div className="stack">
          <Metrics task={task} />
          <Outputs task={task} />
          {hasResults && Boolean(task.ended_runs?.length) && <Reports task={task} />}
          {task.runs > 0 && task.state !== 'failed' && can('logs', task.project) && (
            <Panel title={t.lastLines}>
              <LogTail task={task} />
            </Panel>
          )}
          {hasResults && <Checkpoints task={task} />}
          <Timeline task={task} />
        </div>
        <div className="stack">
          <About task={task} />
          <Usage task={task} />
          {task.runs > 0 && <Chips task={task} />}
          <Runs task={task} />
        </div>
      </div>
    </>
  );
}
