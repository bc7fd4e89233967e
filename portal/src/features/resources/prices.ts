/** The prices of a pool's server classes. */

import type { Schema } from '@/api/client';
import { figure } from '@/features/billing/currency';
import { texts } from '@/i18n';
import type { Pool, ServerClass } from './usage';

const t = texts({
  server_hour_micro: ['server-hour', '台时'],
  chip_hour_micro: ['chip-hour', '卡时'],
  cpu_core_hour_micro: ['core-hour', '核时'],
  memory_gib_hour_micro: ['GiB-hour of memory', 'GiB·小时（内存）'],
  storage_tib_hour_micro: ['TiB-hour of storage', 'TiB·小时（存储）'],
  free: ['Free of charge', '免费'],
});

type Price = Schema['ClassPriceView'];

const UNITS = [
  'server_hour_micro',
  'chip_hour_micro',
  'cpu_core_hour_micro',
  'memory_gib_hour_micro',
  'storage_tib_hour_micro',
] as const;

export function priceOf(pool: Pool, { name }: ServerClass): Price {
  const { cpu_core_hour_micro, memory_gib_hour_micro, chip_hour_micro } = pool;
  const own = Object.entries(pool.class_prices ?? {}).find(([key]) => key === name)?.[1];
  return (
    own ?? {
      cpu_core_hour_micro,
      memory_gib_hour_micro,
      chip_hour_micro,
      server_hour_micro: 0,
      storage_tib_hour_micro: 0,
    }
  );
}

/** The node's figure for an hour of one chip, or of one core in a server without chips. */
export function unitPrice(pool: Pool, { name }: ServerClass): number {
  return pool.unit_hour_micro?.[name] ?? 0;
}

/** The prices that are not 0, as in `28.00 CNY / chip-hour + 0.12 CNY / core-hour`. */
export function priceTerms(price: Partial<Price>, currency: string): string {
  const term = (unit: keyof Price, micro = 0): string[] =>
    micro ? [`${figure(micro, currency)} ${currency} / ${t[unit]}`] : [];
  return UNITS.flatMap((unit) => term(unit, price[unit])).join(' + ') || t.free;
}
