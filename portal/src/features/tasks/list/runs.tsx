/** The columns and sums by which runs are compared, for the list of tasks and the elements of an array. */

import type { ReactNode } from 'react';
import { POLL, type Schema } from '@/api/client';
import { rounded } from '@/features/billing/currency';
import { texts } from '@/i18n';
import type { Column } from '@/ui/DataTable';
import { duration, milli, MISSING, number } from '@/ui/format';
import './list.css';

export type Run = Schema['TaskRow'];

const t = texts({
  chips: ['Chips', '加速卡'],
  time: ['Duration', '运行时长'],
  cost: ['Cost', '费用'],
  free: ['Free', '免费'],
  commit: ['Commit', '代码版本'],
  sums: [
    (tasks: string, time: string) => `Total of ${tasks}: ${time}`,
    (tasks: string, time: string) => `共 ${tasks} 个：${time}`,
  ],
  chipHours: [(hours: string) => `${hours} chip-hours`, (hours: string) => `${hours} 卡时`],
  truncated: ['Only the newest 10,000 are sorted.', '仅对最新的 10,000 个排序。'],
});

/** Query options. Times and costs grow without an event. */
export const whileRunning = {
  refetchInterval: ({ state }: { state: { data?: Schema['TaskTable'] } }): number | false =>
    state.data?.items.some((run) => run.state === 'running') ? POLL.refetchInterval : false,
};

export function costText(totals?: Schema['CostView'][]): string {
  if (!totals?.length) return MISSING;
  const charged = totals.filter(({ currency }) => currency !== 'XXX');
  return charged.map(({ amount_micro, currency }) => rounded(amount_micro, currency)).join(', ') || t.free;
}

export function commitText(commit: string): string {
  return commit.replace(/^([0-9a-f]{7})[0-9a-f]*/, '$1');
}

/** With four significant digits, unless it is a whole number. */
export function metricText(value: number): string {
  return Number.isInteger(value) ? number(value) : `${Number(value.toPrecision(4))}`;
}

export function costColumns(chipName: (code: string) => string): Column<Run>[] {
  return [
    {
      title: t.chips,
      orderBy: 'chips',
      secondary: true,
      cell: ({ chip_milli, chip_model }) => {
        if (chip_milli === 0) return MISSING;
        return chip_model ? `${milli(chip_milli)} × ${chipName(chip_model)}` : milli(chip_milli);
      },
    },
    {
      title: t.time,
      orderBy: 'time',
      align: 'right',
      secondary: true,
      cell: ({ run_ms }) => (run_ms > 0 ? duration(run_ms) : MISSING),
    },
    { title: t.cost, orderBy: 'cost', align: 'right', cell: ({ cost }) => costText(cost?.totals) },
  ];
}

export function namesIn(runs: Run[], field: 'parameters' | 'metrics'): string[] {
  return [...new Set(runs.flatMap((run) => Object.keys(run[field])))];
}

export function parameterOf({ parameters }: Run, name: string): string {
  return (Object.hasOwn(parameters, name) && parameters[name]) || MISSING;
}

export function parameterColumn(name: string): Column<Run> {
  return {
    title: name,
    orderBy: `parameters.${name}`,
    cell: (run) => (
      <span className="truncate parameter" title={parameterOf(run, name)}>
        {parameterOf(run, name)}
      </span>
    ),
  };
}

/** The parameters in which these runs differ. */
export function parameterColumns(runs: Run[]): Column<Run>[] {
  const differs = (name: string): boolean => new Set(runs.map((run) => parameterOf(run, name))).size > 1;
  return namesIn(runs, 'parameters').filter(differs).map(parameterColumn);
}

export function metricColumns(runs: Run[]): Column<Run>[] {
  return namesIn(runs, 'metrics').map((name) => ({
    title: name,
    orderBy: `metrics.${name}`,
    align: 'right',
    cell: ({ metrics }) => (typeof metrics[name] === 'number' ? metricText(metrics[name]) : MISSING),
  }));
}

/** The metrics of these runs, the parameters in which they differ, and their commits. */
export function resultColumns(runs: Run[]): Column<Run>[] {
  const commit: Column<Run> = {
    title: t.commit,
    orderBy: 'commit',
    cell: ({ git_commit }) => (git_commit ? <code title={git_commit}>{commitText(git_commit)}</code> : MISSING),
  };
  const hasCommit = runs.some(({ git_commit }) => git_commit);
  return [...metricColumns(runs), ...parameterColumns(runs), ...(hasCommit ? [commit] : [])];
}

export function Sums({ table }: { table?: Schema['TaskTable'] }): ReactNode {
  if (!table || table.sums.tasks < 2) return null;
  const { tasks, run_ms, chip_ms, cost } = table.sums;
  const parts = [
    t.sums(number(tasks), duration(run_ms)),
    chip_ms > 0 && t.chipHours(number(chip_ms / 3_600_000)),
    cost.length > 0 && costText(cost),
    table.truncated && t.truncated,
  ];
  return <div className="run-sums muted">{parts.filter(Boolean).join(' · ')}</div>;
}
