/** The prices of a pool's server classes, computed as `causeway gpus` does. */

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
type Quantity = Schema['QuantityView'];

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

/** An hour of one chip, or of one core in a server without chips. A server's price is divided among them. */
export function unitPrice(pool: Pool, serverClass: ServerClass): number {
  const [price, { chip_milli, cpu_milli }] = [priceOf(pool, serverClass), serverClass.per_server];
  const share = Math.ceil((price.server_hour_micro * 1000) / (chip_milli || cpu_milli || 1));
  return (chip_milli ? price.chip_hour_micro : price.cpu_core_hour_micro) + share;
}

const GIB = 2 ** 30;

/** What comes with one chip by default: its smallest share of the `servers` with that model (docs/jobs/run.md). */
export function defaultSize(servers: Quantity[]): Quantity {
  const amount = (field: keyof Quantity, step: number): number => {
    const share = Math.min(...servers.map((each) => (each[field] * 1000) / Math.max(1000, each.chip_milli)));
    return Math.max(1, Math.floor(share / step)) * step;
  };
  return {
    chip_milli: 1000,
    cpu_milli: amount('cpu_milli', 1000),
    memory_bytes: amount('memory_bytes', GIB / 4),
    storage_bytes: amount('storage_bytes', GIB),
  };
}

/** An hour of `size` on a server of the class, as its region computes an offer. */
export function hourlyPrice(pool: Pool, serverClass: ServerClass, size: Quantity): number {
  const [price, server] = [priceOf(pool, serverClass), serverClass.per_server];
  const part = (amount: number, unit: number, micro: number): number => unit && Math.ceil((amount * micro) / unit);
  const shares = (['chip_milli', 'cpu_milli', 'memory_bytes'] as const).map((field) =>
    part(size[field], server[field], price.server_hour_micro),
  );
  return (
    Math.max(...shares) +
    part(size.chip_milli, 1000, price.chip_hour_micro) +
    part(size.cpu_milli, 1000, price.cpu_core_hour_micro) +
    part(size.memory_bytes, GIB, price.memory_gib_hour_micro) +
    part(size.storage_bytes, 1024 * GIB, price.storage_tib_hour_micro)
  );
}

/** The prices that are not 0, as in `28.00 CNY / chip-hour + 0.12 CNY / core-hour`. */
export function priceTerms(price: Partial<Price>, currency: string): string {
  const term = (unit: keyof Price, micro = 0): string[] =>
    micro ? [`${figure(micro, currency)} ${currency} / ${t[unit]}`] : [];
  return UNITS.flatMap((unit) => term(unit, price[unit])).join(' + ') || t.free;
}
