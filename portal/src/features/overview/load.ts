/** How much of some pools is allocated. */

import { sum, type Pool } from '@/features/resources/usage';

export interface Load {
  /** Chips if the pools have any, because tasks come for those. */
  resource: 'chip_milli' | 'cpu_milli';
  total: number;
  allocated: number;
  /** From 0 to 1. */
  share: number;
}

export function loadOf(pools: Pool[], of?: Load['resource']): Load {
  const classes = pools.flatMap((pool) => pool.classes);
  const resource = of ?? (sum(classes, 'total', 'chip_milli') > 0 ? 'chip_milli' : 'cpu_milli');
  const total = sum(classes, 'total', resource);
  const allocated = total - sum(classes, 'free', resource);
  return { resource, total, allocated, share: total > 0 ? allocated / total : 0 };
}
