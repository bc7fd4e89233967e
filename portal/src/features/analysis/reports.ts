/** The reports, with the figures and dimensions of each (docs/sell/reports.md). */

import { http, type Schema } from '@/api/client';
import { allPages } from '@/api/lists';
import type { paths } from '@/api/schema';
import type { Access } from '@/api/session';
import { labels, type Pair } from '@/i18n';
import { bytes, compact, duration, number, percent } from '@/ui/format';
import type { Tone } from '@/ui/Status';

export type Row = Schema['CapacityRow'] | Schema['TasksRow'] | Schema['UsageRow'] | Schema['CostRow'];
export type ReportQuery = NonNullable<paths['/v1/reports/cost']['get']['parameters']['query']>;

export interface Figure {
  /** The row's field. */
  field: string;
  label: Pair;
  /** The field divided by this is the figure. */
  divisor?: number;
  /** The column's name in CSV, if the divisor changes the unit. */
  column?: string;
  format: (value: number) => string;
  formatAxis?: (value: number) => string;
  /** `sum` adds up over periods and groups, `level` over groups only, and `ratio` over neither. */
  kind: 'sum' | 'level' | 'ratio';
  /** That of the state that it counts. */
  tone?: Tone;
}

export interface Report {
  key: string;
  label: Pair;
  path: `/v1/reports/${'capacity' | 'tasks' | 'usage' | 'cost'}`;
  side?: 'provider';
  allowed: (access: Access) => boolean;
  dimensions: string[];
  figures: [Figure, ...Figure[]];
}

export const dimensionLabel = labels({
  region: ['Region', '区域'],
  city: ['City', '城市'],
  enterprise: ['Enterprise', '企业'],
  pool: ['Pool', '资源池'],
  class: ['Class', '算力类型'],
  chip: ['Chip', '芯片'],
  project: ['Project', '项目'],
  access_mode: ['Access mode', '接入方式'],
  partner: ['Partner', '合作伙伴'],
  buyer: ['Buyer', '购买方'],
});

const amount = (value: number): string => number(value, Math.abs(value) < 1 ? 6 : 2);
const rate = (field: string, label: Pair): Figure => ({ field, label, format: percent, kind: 'ratio' });
const level = (field: string, label: Pair): Figure => ({
  field,
  label,
  format: amount,
  formatAxis: compact,
  kind: 'level',
});
const count = (field: string, label: Pair): Figure => ({ ...level(field, label), kind: 'sum' });
const wait = (field: string, label: Pair): Figure => ({ field, label, format: duration, kind: 'ratio' });
const micro = (field: string, label: Pair, column = field.replace('_micro', '')): Figure => ({
  ...count(field, label),
  divisor: 1e6,
  column,
});

const PLACE = ['region', 'city', 'enterprise', 'pool', 'class', 'chip', 'access_mode'];

const USAGE: Report['figures'] = [
  micro('core_hours_micro', ['Core-hours', '核时']),
  micro('chip_hours_micro', ['Chip-hours', '卡时']),
  count('runs', ['Runs', '运行次数']),
  micro('normalised_core_hours_micro', ['Normalised core-hours', '标准核时']),
  micro('pflops_hours_fp16_micro', ['PFLOPS-hours (FP16)', 'PFLOPS 时（FP16）']),
  micro('tflops_hours_fp64_micro', ['TFLOPS-hours (FP64)', 'TFLOPS 时（FP64）']),
  micro('energy_mwh', ['Energy (kWh)', '能耗（kWh）'], 'energy_kwh'),
  micro('co2e_mg', ['Carbon (kg CO₂e)', '碳排放（kg CO₂e）'], 'co2e_kg'),
];

const bought = { allowed: (access: Access) => access.canAnywhere('cost'), dimensions: [...PLACE, 'project'] };
const provided = {
  allowed: (access: Access) => access.can('cost'),
  dimensions: [...PLACE, 'buyer', 'partner'],
  side: 'provider' as const,
};

export const REPORTS: [Report, ...Report[]] = [
  {
    key: 'capacity',
    label: ['Capacity', '容量'],
    path: '/v1/reports/capacity',
    allowed: () => true,
    dimensions: PLACE,
    figures: [
      level('cores', ['Cores', 'CPU 核']),
      level('cores_allocated', ['Cores allocated', '已分配 CPU 核']),
      rate('core_utilisation', ['Core utilisation', 'CPU 利用率']),
      rate('core_pooling_rate', ['Share of cores on offer', 'CPU 池化率']),
      level('chips', ['Chips', '加速卡']),
      level('chips_allocated', ['Chips allocated', '已分配加速卡']),
      rate('chip_utilisation', ['Chip utilisation', '加速卡利用率']),
      rate('chip_pooling_rate', ['Share of chips on offer', '加速卡池化率']),
      { field: 'memory_bytes', label: ['Memory', '内存'], format: bytes, kind: 'level' },
      { ...micro('pflops_fp16_micro', ['PFLOPS (FP16)', 'PFLOPS（FP16）']), kind: 'level' },
    ],
  },
  {
    key: 'tasks',
    label: ['Tasks', '任务'],
    path: '/v1/reports/tasks',
    allowed: (access) => access.canAnywhere('view'),
    dimensions: [...PLACE, 'project'],
    figures: [
      { ...count('succeeded', ['Succeeded', '成功']), tone: 'success' },
      { ...count('failed', ['Failed', '失败']), tone: 'danger' },
      { ...count('cancelled', ['Cancelled', '已取消']), tone: 'neutral' },
      rate('success_rate', ['Success rate', '成功率']),
      wait('wait_mean_ms', ['Mean wait', '平均等待时间']),
      wait('wait_max_ms', ['Longest wait', '最长等待时间']),
    ],
  },
  { key: 'usage', label: ['Usage bought', '购入用量'], path: '/v1/reports/usage', ...bought, figures: USAGE },
  { key: 'provided', label: ['Usage provided', '供出用量'], path: '/v1/reports/usage', ...provided, figures: USAGE },
  {
    key: 'spend',
    label: ['Spend', '支出'],
    path: '/v1/reports/cost',
    ...bought,
    figures: [micro('amount_micro', ['Amount', '金额'])],
  },
  {
    key: 'income',
    label: ['Income', '收入'],
    path: '/v1/reports/cost',
    ...provided,
    figures: [micro('amount_micro', ['Amount', '金额'])],
  },
];

/** `null` if the figure is undefined for the row, or a part of it is missing. */
export function valueOf(row: Row, { field, divisor = 1 }: Figure): number | null {
  const value: unknown = Reflect.get(row, field);
  return typeof value === 'number' ? value / divisor : null;
}

export function currencyOf(row: Row): string | undefined {
  return 'currency' in row ? row.currency : undefined;
}

export function fetchRows(report: Report, query: ReportQuery, signal: AbortSignal): Promise<Row[]> {
  return allPages<Row>((page) =>
    http.GET(report.path, { params: { query: { ...query, ...page, side: report.side } }, signal }),
  );
}
