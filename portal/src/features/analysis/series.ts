/** Turns a report's rows into the series of a chart. */

import dayjs from 'dayjs';
import { pick } from '@/i18n';
import type { ChartProps } from '@/ui/Chart';
import { valueOf, type Figure, type Row } from './reports';

export type Interval = 'hour' | 'day' | 'month';

const SERIES_MAX = 8;
const PERIODS_MIN = 12;
const FORMATS = { hour: 'YYYY-MM-DD HH:mm', day: 'YYYY-MM-DD', month: 'YYYY-MM' };

/** Names a period in the node's time zone, which is the one that its name is written in. */
export function periodName(name: string): string {
  return name.slice(0, 16).replace('T', ' ');
}

/** Every period up to the last row's, including those without a row because nothing happened in them. */
function periods(rows: Row[], interval: Interval): string[] {
  const names = rows.map((row) => periodName(row.period.name));
  const all = new Set(names);
  const last = dayjs(names.at(-1));
  const [first, early] = [dayjs(names[0] ?? null), last.subtract(PERIODS_MIN - 1, interval)];
  for (let at = first.isBefore(early) ? first : early; at.isBefore(last); at = at.add(1, interval))
    all.add(at.format(FORMATS[interval]));
  return [...all].sort();
}

/** One series for each of the largest groups. The other groups are summed, if the figure can be. */
export function trend(
  rows: Row[],
  figure: Figure,
  interval: Interval,
  groupName: (row: Row) => string,
): Pick<ChartProps, 'categories' | 'series'> {
  const sizes = new Map<string, number>();
  for (const row of rows)
    sizes.set(groupName(row), (sizes.get(groupName(row)) ?? 0) + Math.abs(valueOf(row, figure) ?? 0));
  const largest = [...sizes]
    .sort(([, a], [, b]) => b - a)
    .slice(0, SERIES_MAX)
    .map(([name]) => name);
  const rest = sizes.size > SERIES_MAX && figure.kind !== 'ratio' ? [pick(['Others', '其他'])] : [];

  const all = periods(rows, interval);
  const column = new Map(all.map((name, index) => [name, index]));
  // Several groups need a colour each.
  const tone = sizes.size === 1 ? figure.tone : undefined;
  const series = [...largest, ...rest].map((name) => ({ name, tone, values: all.map((): number | null => null) }));
  for (const row of rows) {
    const index = largest.indexOf(groupName(row));
    const values = series[index < 0 ? SERIES_MAX : index]?.values;
    const [at, value] = [column.get(periodName(row.period.name)), valueOf(row, figure)];
    if (values && at !== undefined && value !== null) values[at] = (values[at] ?? 0) + value;
  }
  return { categories: all.map((name) => (interval === 'hour' ? name.slice(5) : name)), series };
}
