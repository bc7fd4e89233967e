/** Groups the items of a month's cost by job, by user or by project. */

import type { Schema } from '@/api/client';
import { isBuildName } from '@/features/tasks/parts';

export type Item = Schema['SpendingItem'];
export type Grouping = 'job' | 'user' | 'project';

export interface Spending {
  key: string;
  /** The first of its items. All have the same currency, and agree in what they are grouped by. */
  item: Item;
  chipMs: number;
  runMs: number;
  micro: number;
}

export function isBuild({ kind, name }: Item): boolean {
  return kind === 'task' && isBuildName(name ?? '');
}

function identity(item: Item, by: Grouping): unknown[] {
  if (by !== 'job') return [item[by]];

  // Jobs share their builds, so a user's builds in a project are one row.
  return isBuild(item) ? [item.project, 'build', item.user] : [item.project, item.kind, item.id ?? item.name];
}

/** Currencies are never added. Within each, the most expensive group comes first. */
export function grouped(items: Item[], by: Grouping): Spending[] {
  const groups = new Map<string, Spending>();

  for (const item of items) {
    const key = JSON.stringify([item.cost.currency, ...identity(item, by)]);
    const group = groups.get(key) ?? { key, item, chipMs: 0, runMs: 0, micro: 0 };
    group.chipMs += item.chip_ms;
    group.runMs += item.run_ms;
    group.micro += item.cost.amount_micro;
    groups.set(key, group);
  }

  return [...groups.values()].sort(
    (a, b) => a.item.cost.currency.localeCompare(b.item.cost.currency) || b.micro - a.micro,
  );
}
