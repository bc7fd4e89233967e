/** The headline figures, each with its last 24 hours. */

import type { ReactNode } from 'react';
import { Link } from 'react-router';
import { api, type Schema } from '@/api/client';
import { usePools } from '@/api/lists';
import { useAccess } from '@/api/session';
import { acceptsWork } from '@/features/resources/usage';
import { ACTIVE, countOf } from '@/features/tasks/task';
import { texts } from '@/i18n';
import { duration, milli, MISSING, number, percent } from '@/ui/format';
import type { Tone } from '@/ui/Status';
import { loadOf } from './load';

const t = texts({
  utilisation: ['Utilisation', '利用率'],
  pooling: ['Capacity on offer', '可调度比例'],
  success: ['Success rate', '任务成功率'],
  queue: ['Waiting tasks', '排队任务'],
  chip_milli: [
    (part: string, all: string) => `${part} of ${all} chips`,
    (part: string, all: string) => `${part} / ${all} 张加速卡`,
  ],
  cpu_milli: [
    (part: string, all: string) => `${part} of ${all} cores`,
    (part: string, all: string) => `${part} / ${all} 核`,
  ],
  byHour: [(what: string) => `${what} in each of the last 24 hours`, (what: string) => `最近 24 小时每小时的${what}`],
  mean: [(amount: string) => `${amount} on average`, (amount: string) => `平均 ${amount}`],
  meanWait: ['Mean wait', '平均等待时间'],
  now: ['now', '当前'],
  hour: ['mean of this hour', '本小时均值'],
  day: ['24 hours', '24 小时'],
  ended: [
    (good: string, bad: string) => `${good} succeeded, ${bad} failed`,
    (good: string, bad: string) => `成功 ${good}，失败 ${bad}`,
  ],
  active: [(count: string) => `${count} of ours in progress`, (count: string) => `本方 ${count} 个进行中`],
  wait: [(time: string) => `mean wait ${time}`, (time: string) => `平均等待 ${time}`],
});

const HOURS = 24;
const HOUR_MS = 3_600_000;
const HOURLY = { params: { query: { interval: 'hour' } } } as const;
const REFRESH = { refetchInterval: 15_000 };

type Series = (number | null | undefined)[];

/** One value for each of the last hours, the current one last. */
function hourly<Row extends { period: Schema['PeriodView'] }>(
  rows: Row[],
  value: (row: Row) => Series[number],
): Series {
  const series: Series = Array.from({ length: HOURS });
  for (const row of rows) {
    const age = Math.max(0, Math.floor((Date.now() - Date.parse(row.period.start)) / HOUR_MS));
    if (age < HOURS) series[HOURS - 1 - age] = value(row);
  }
  return series;
}

interface FigureProps {
  to: string;
  label: string;
  period: string;
  value: string;
  note?: string;
  /** From 0 to 1. */
  series: Series;
  /** What the series shows, if not the figure itself. */
  seriesLabel?: string;
  tone?: Tone;
}

function Figure({
  to,
  label,
  period,
  value,
  note,
  series,
  seriesLabel = label,
  tone = 'accent',
}: FigureProps): ReactNode {
  return (
    <Link to={to} className="panel stat figure">
      <span className="row muted">
        {label} <span className="spacer" /> <small className="wide-only">{period}</small>
      </span>
      <strong>{value}</strong>
      <small className="muted">{note ?? MISSING}</small>
      <svg
        className={`sparkline tone-${tone}`}
        viewBox={`0 0 ${HOURS * 10 - 3} 28`}
        preserveAspectRatio="none"
        aria-hidden
      >
        <title>{t.byHour(seriesLabel)}</title>
        {series.map((share, hour) => {
          const height = Math.max(2, 28 * (share ?? 0));
          return (
            <g key={hour}>
              <rect className="slot" x={hour * 10} width={7} height={28} rx={1.5} />
              {share != null && <rect x={hour * 10} y={28 - height} width={7} height={height} rx={1.5} />}
            </g>
          );
        })}
      </svg>
    </Link>
  );
}

function CapacityFigures(): ReactNode {
  const pools = usePools().data;
  const rows = api.useQuery('get', '/v1/reports/capacity', HOURLY, REFRESH).data?.items ?? [];
  const { resource } = loadOf(pools ?? []);
  const load = loadOf(pools?.filter(acceptsWork) ?? [], resource);
  const ofChips = resource === 'chip_milli';
  const rate = (row: Schema['CapacityRow']): Series[number] =>
    ofChips ? row.chip_pooling_rate : row.core_pooling_rate;
  const last = rows.at(-1);
  const [pooled, connected] = ofChips ? [last?.chips_pooled, last?.chips] : [last?.cores_pooled, last?.cores];
  return (
    <>
      <Figure
        to="/resources?tab=pools"
        label={t.utilisation}
        period={t.now}
        value={percent(load.total > 0 ? load.share : null)}
        note={pools && t[resource](milli(load.allocated), milli(load.total))}
        series={hourly(rows, (row) => (ofChips ? row.chip_utilisation : row.core_utilisation))}
      />
      <Figure
        to="/analysis"
        label={t.pooling}
        period={t.hour}
        value={percent(last && rate(last))}
        note={last && t.mean(t[resource](number(pooled, 0), number(connected, 0)))}
        series={hourly(rows, rate)}
      />
    </>
  );
}

function TaskFigures(): ReactNode {
  const counts = api.useQuery('get', '/v1/tasks:counts').data;
  const report = api.useQuery('get', '/v1/reports/tasks', HOURLY, REFRESH).data;
  const rows = report?.items ?? [];
  const total = (value: (row: Schema['TasksRow']) => number): number => rows.reduce((sum, row) => sum + value(row), 0);
  const [succeeded, failed, started] = [
    total((row) => row.succeeded),
    total((row) => row.failed),
    total((row) => row.started),
  ];
  const wait = started > 0 && t.wait(duration(total((row) => (row.wait_mean_ms ?? 0) * row.started) / started));
  const longest = Math.max(1, ...rows.map((row) => row.wait_mean_ms ?? 0));
  return (
    <>
      <Figure
        to={failed > 0 ? '/tasks?state=failed&since=24h' : '/tasks'}
        label={t.success}
        period={t.day}
        value={percent(succeeded / (succeeded + failed))}
        note={report && t.ended(number(succeeded), number(failed))}
        series={hourly(rows, (row) => row.success_rate)}
        tone="success"
      />
      <Figure
        to="/tasks?state=pending"
        label={t.queue}
        seriesLabel={t.meanWait}
        period={t.now}
        value={number(counts && countOf(counts, 'pending'))}
        note={counts && [t.active(number(countOf(counts, ACTIVE))), wait].filter(Boolean).join(' · ')}
        series={hourly(rows, (row) => (row.wait_mean_ms == null ? null : row.wait_mean_ms / longest))}
      />
    </>
  );
}

export function Figures(): ReactNode {
  const { canAnywhere } = useAccess();
  return (
    <div className="stats">
      <CapacityFigures />
      {canAnywhere('view') && <TaskFigures />}
    </div>
  );
}
