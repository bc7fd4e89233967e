/** Turns the rows of a cost report in one currency into a chart's periods and series. */

import type { Schema } from '@/api/client';
import { dateTime } from '@/ui/format';

type Row = Schema['CostRow'];
export type Interval = 'hour' | 'day' | 'month';

/** How many periods the node reports by default. */
const PERIODS = { hour: 24, day: 31, month: 12 };
const HOUR_MS = 3_600_000;

export interface Group {
  name?: string;
  /** The amount in each period. */
  values: number[];
}

function periodKey({ period }: Row, interval: Interval): string {
  return interval === 'hour' ? new Date(period.start).toISOString() : period.name;
}

/** The keys of the latest periods. The report leaves out those without cost, so `sample` gives their alignment. */
function latestPeriods(sample: Row, interval: Interval, now: number): string[] {
  const start = Date.parse(sample.period.start);
  return Array.from({ length: PERIODS[interval] }, (_, back) => {
    if (interval === 'hour')
      return new Date(start + (Math.floor((now - start) / HOUR_MS) - back) * HOUR_MS).toISOString();
    // A bare date is parsed as UTC, so the difference is the offset of the billing time zone.
    const day = new Date(now + Date.parse(sample.period.name) - start);
    if (interval === 'day') day.setUTCDate(day.getUTCDate() - back);
    else day.setUTCMonth(day.getUTCMonth() - back, 1);
    return day.toISOString().slice(0, interval === 'day' ? 10 : 7);
  });
}

/** The groups in the order of `ranked`. The last one has no name if the node has merged the smaller groups into it. */
export function overTime(
  rows: Row[],
  ranked: Row[],
  interval: Interval,
  by: string,
): { periods: string[]; groups: Group[] } {
  const last = rows.at(-1);
  const quiet = last ? latestPeriods(last, interval, Date.now()) : [];
  const keys = [...new Set([...quiet, ...rows.map((row) => periodKey(row, interval))])].sort();

  const present = new Set(rows.map((row) => row.group[by]));
  const names = [...ranked.map((row) => row.group[by]), undefined].filter((name) => present.has(name));
  const series = new Map(names.map((name) => [name, keys.map(() => 0)]));
  for (const row of rows) {
    const values = series.get(row.group[by]);
    if (values) values[keys.indexOf(periodKey(row, interval))] = row.amount_micro;
  }

  const label = (key: string): string =>
    interval === 'hour' ? dateTime(key).slice(11, 16) : interval === 'day' ? key.slice(5) : key;
  return { periods: keys.map(label), groups: [...series].map(([name, values]) => ({ name, values })) };
}
