/** What a task uses: its latest sample, its summary, and charts over time. */

import { Alert, Segmented } from 'antd';
import { useState, type ReactNode } from 'react';
import { api, POLL, type Schema } from '@/api/client';
import { texts } from '@/i18n';
import { Chart } from '@/ui/Chart';
import { bytes, dateTime, duration, milli, MISSING, number, percent } from '@/ui/format';
import { Panel, Stat } from '@/ui/Page';
import { Loaded } from '@/ui/states';
import { hasEnded, type Task } from '../task';

const t = texts({
  cpu_milli: ['Cores in use', '已用核数'],
  memory_bytes: ['Memory in use', '已用内存'],
  disk_bytes: ['Disk in use', '已用磁盘'],
  chip_load_permille: ['Chip load', '芯片负载'],
  chip_memory_bytes: ['Chip memory', '显存用量'],
  chip_power_mw: ['Chip power', '芯片功率'],
  energy: ['Chip energy', '芯片能耗'],
  mean: [(value: string) => `mean ${value}`, (value: string) => `平均 ${value}`],
  peak: [(value: string) => `peak ${value}`, (value: string) => `峰值 ${value}`],
  period: ['Period', '时间范围'],
  recent: ['Recent', '最近'],
  history: ['Whole task', '全程'],
  none: [
    'No sample: the task has not run for long enough, or its pool does not measure usage.',
    '暂无采样：任务运行时间太短，或所在资源池不测量用量。',
  ],
  idle: [
    (time: string) => `Its chips have been idle for ${time}, and are charged.`,
    (time: string) => `芯片已空闲 ${time}，仍在计费。`,
  ],
});

const FORMATS = {
  chip_load_permille: (value: number) => percent(value / 1000),
  chip_memory_bytes: bytes,
  chip_power_mw: (value: number) => `${number(value / 1000, 0)} W`,
  cpu_milli: milli,
  memory_bytes: bytes,
  disk_bytes: bytes,
};
type Figure = keyof typeof FORMATS;
type Period = 'recent' | 'history';

function useUsage(task: Task) {
  const options = { refetchInterval: hasEnded(task) ? (false as const) : POLL.refetchInterval };
  return api.useQuery('get', '/v1/tasks/{id}/usage', { params: { path: { id: task.id } } }, options);
}

/** Warns of a running task whose chips do nothing. */
export function IdleChips({ task }: { task: Task }): ReactNode {
  const usage = useUsage(task).data;
  return usage?.chips_idle && <Alert showIcon type="warning" title={t.idle(duration(usage.chips_idle_s * 1000))} />;
}

function Figures({ usage }: { usage: Schema['TaskUsageView'] }): ReactNode {
  const [period, setPeriod] = useState<Period>('history');
  const { now, summary, chip_energy_mwh: energy } = usage;
  if (!summary) return <p className="muted">{t.none}</p>;
  const figures = (Object.keys(FORMATS) as Figure[]).filter((figure) => typeof summary[figure] === 'number');
  const text = (figure: Figure, value?: number | null): string =>
    typeof value === 'number' ? FORMATS[figure](value) : MISSING;
  const overall = (figure: Figure): string =>
    (figure.endsWith('_bytes') ? t.peak : t.mean)(text(figure, summary[figure]));
  const points = usage[period];
  return (
    <div className="stack">
      <div className="stats">
        {figures.map((figure) => (
          <Stat
            key={figure}
            label={t[figure]}
            value={now ? text(figure, now[figure]) : overall(figure)}
            note={now && overall(figure)}
          />
        ))}
        {typeof energy === 'number' && <Stat label={t.energy} value={`${number(energy / 1e6, 3)} kWh`} />}
      </div>
      <div>
        <Segmented<Period>
          aria-label={t.period}
          value={period}
          onChange={setPeriod}
          options={[
            { value: 'history', label: t.history },
            { value: 'recent', label: t.recent },
          ]}
        />
      </div>
      <div className="columns">
        {figures.map((figure) => (
          <Panel key={figure} title={t[figure]}>
            <Chart
              label={t[figure]}
              kind="line"
              height={180}
              max={figure === 'chip_load_permille' ? 1000 : undefined}
              categories={points.map((point) => dateTime(point.at))}
              series={[{ name: t[figure], values: points.map((point) => point[figure] ?? null) }]}
              format={FORMATS[figure]}
            />
          </Panel>
        ))}
      </div>
    </div>
  );
}

export function Usage({ task }: { task: Task }): ReactNode {
  const query = useUsage(task);
  return <Loaded query={query}>{(usage) => <Figures usage={usage} />}</Loaded>;
}
