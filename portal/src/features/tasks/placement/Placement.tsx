/** Why a task runs where it does, and not elsewhere. */

import { Select } from 'antd';
import type { ReactNode } from 'react';
import { api, POLL, type Schema } from '@/api/client';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { Rows } from '@/ui/DataTable';
import { bytes, dateTime, duration, MISSING, number, percent } from '@/ui/format';
import { NodeDetail } from '@/ui/NodeDetail';
import { Facts, Panel } from '@/ui/Page';
import { Loaded, Notice, type Query } from '@/ui/states';
import { useQueryParams } from '@/ui/url';
import type { Task } from '../task';
import { Ranking } from './Ranking';
import { Refusals } from './Refusals';

const t = texts({
  title: ['Why here, why not there', '为何在此运行，而非别处'],
  notPlaced: ['Why it is not placed', '为何尚未调度'],
  none: ['No region has been asked', '尚未向任何区域询价'],
  noneWhy: [
    'Regions are asked once the task is within its quota and budget, and may start.',
    '任务满足配额、预算和启动条件后，才会向各区域询价。',
  ],
  attempt: ['Attempt', '调度尝试'],
  decided: [
    (at: string, took: string) => `${at}, decided in ${took}`,
    (at: string, took: string) => `${at}，决策耗时 ${took}`,
  ],
  roundTrip: [(time: string) => `round trip ${time}`, (time: string) => `往返 ${time}`],
  queue: ['Queue', '排队情况'],
  ahead: ['Ahead in its project', '本项目中排在前面的任务'],
  firstRegion: ['First region to have room', '最早有空位的区域'],
  aheadThere: ['Ahead in that region', '该区域中排在前面的任务'],
  expected: ['Expected start in', '预计等待'],
  proposals: ['Counter-offers', '协商过程'],
  round: ['Round', '轮次'],
  step: ['Step', '方向'],
  asked: ['Was asked for', '向其询价'],
  proposed: ['Proposed', '对方提议'],
  history: ['Experience with these regions', '这些区域的历史表现'],
  historyFrom: ["Typical ranges, from this node's own tasks.", '根据本节点任务统计的典型范围。'],
  runs: ['Runs', '运行次数'],
  failures: ['Expected failures', '预计失败率'],
  wait: ['Wait', '等待时间'],
  runTime: ['Run time', '运行时长'],
  speed: ['Transfer speed', '传输速度'],
});

type Explanation = Schema['ExplainView'];

function range(
  min: number | null | undefined,
  max: number | null | undefined,
  format: (value: number) => string,
): string {
  return min == null || max == null ? MISSING : [...new Set([format(min), format(max)])].join(' – ');
}

function useExplanation(task: Task): Query<Explanation> {
  return api.useQuery(
    'get',
    '/v1/tasks/{id}/explain',
    { params: { path: { id: task.id } } },
    task.state === 'pending' ? POLL : {},
  );
}

function Queue({ queue }: { queue: Schema['QueueView'] }): ReactNode {
  const start = range(queue.start_in_s_min, queue.start_in_s_max, (seconds) => duration(seconds * 1000));
  return (
    <Facts
      items={[
        [t.ahead, number(queue.before)],
        [t.firstRegion, queue.region],
        [t.aheadThere, queue.position],
        [t.expected, start !== MISSING && start],
      ]}
    />
  );
}

function Attempt({ explanation, index }: { explanation: Explanation; index: number }): ReactNode {
  const attempt = explanation.attempts[index];
  if (!attempt) return <Notice title={t.none}>{t.noneWhy}</Notice>;
  const candidates = attempt.candidates.map((candidate) => ({
    ...candidate,
    notes: [candidate.rtt_ms > 0 && t.roundTrip(duration(candidate.rtt_ms))],
  }));
  return (
    <div className="stack">
      <Ranking candidates={candidates} weights={explanation.weights} />
      <Refusals refusals={attempt.refusals} clauses={index === 0 ? explanation.clauses : []} />
    </div>
  );
}

/** The queue and the latest attempt, for a task that has not been placed. */
export function WhyNotPlaced({ task }: { task: Task }): ReactNode {
  return (
    <Loaded query={useExplanation(task)}>
      {(explanation) => (
        <div className="stack">
          {explanation.queue && <Queue queue={explanation.queue} />}
          <Attempt explanation={explanation} index={0} />
        </div>
      )}
    </Loaded>
  );
}

function Proposals({ proposals }: { proposals: Schema['ProposalView'][] }): ReactNode {
  return (
    <Panel title={t.proposals} flush>
      <Rows
        label={t.proposals}
        rows={proposals.map((proposal, key) => ({ ...proposal, key }))}
        rowKey={(row) => row.key}
        empty={null}
        columns={[
          { title: t.round, cell: (row) => row.round, width: 80 },
          { title: common.region, cell: (row) => row.region },
          { title: t.step, cell: (row) => (row.side === 'origin' ? t.asked : t.proposed) },
          { title: common.details, cell: (row) => <NodeDetail>{row.text}</NodeDetail>, wrap: true },
        ]}
      />
    </Panel>
  );
}

function Experience({ regions }: { regions: Schema['LearnedView'][] }): ReactNode {
  return (
    <Panel title={t.history} description={t.historyFrom} flush>
      <Rows
        label={t.history}
        rows={regions}
        rowKey={(row) => row.region}
        empty={null}
        columns={[
          { title: common.region, cell: (row) => row.region },
          { title: t.runs, align: 'right', cell: (row) => number(row.runs) },
          // Without a run, the rate is only the prior.
          { title: t.failures, align: 'right', cell: (row) => percent(row.runs ? row.failure_permille / 1000 : null) },
          { title: t.wait, align: 'right', cell: (row) => range(row.wait_ms_min, row.wait_ms_max, duration) },
          { title: t.runTime, align: 'right', cell: (row) => range(row.run_ms_min, row.run_ms_max, duration) },
          {
            title: t.speed,
            align: 'right',
            cell: (row) => range(row.bytes_per_s_min, row.bytes_per_s_max, (rate) => `${bytes(rate)}/s`),
          },
        ]}
      />
    </Panel>
  );
}

export function Placement({ task }: { task: Task }): ReactNode {
  const [params, change] = useQueryParams();
  return (
    <Loaded query={useExplanation(task)}>
      {(explanation) => {
        const { attempts, queue, learned = [] } = explanation;
        const index = Math.max(
          0,
          attempts.findIndex(({ fence }) => fence === params.attempt),
        );
        const attempt = attempts[index];
        const choice = attempts.length > 1 && (
          <Select
            aria-label={t.attempt}
            value={attempt?.fence}
            popupMatchSelectWidth={false}
            options={attempts.map(({ fence }) => ({ value: fence, label: `${t.attempt} ${fence.split('.').at(-1)}` }))}
            onChange={(fence) => change({ attempt: fence })}
          />
        );
        return (
          <>
            {queue && (
              <Panel title={t.queue}>
                <Queue queue={queue} />
              </Panel>
            )}
            <Panel
              title={task.place ? t.title : t.notPlaced}
              description={attempt && t.decided(dateTime(attempt.at), duration(attempt.took_ms))}
              actions={choice}
            >
              <Attempt explanation={explanation} index={index} />
            </Panel>
            {attempt && attempt.proposals.length > 0 && <Proposals proposals={attempt.proposals} />}
            {learned.length > 0 && <Experience regions={learned} />}
          </>
        );
      }}
    </Loaded>
  );
}
