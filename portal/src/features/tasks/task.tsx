/** What every page needs to show a task. The overview imports this, so it must stay light. */

import { useEffect, useState, type ReactNode } from 'react';
import { Link } from 'react-router';
import type { Schema } from '@/api/client';
import { poolPath } from '@/features/resources/usage';
import { labels } from '@/i18n';
import { number } from '@/ui/format';
import { Status, type Tone } from '@/ui/Status';

export type Task = Schema['TaskView'];

export const stateLabel = labels({
  pending: ['Waiting', '等待中'],
  placing: ['Placing', '调度中'],
  staging: ['Staging', '准备中'],
  running: ['Running', '运行中'],
  finishing: ['Finishing', '收尾中'],
  succeeded: ['Succeeded', '成功'],
  failed: ['Failed', '失败'],
  cancelled: ['Cancelled', '已取消'],
  cancelling: ['Cancelling', '取消中'],
  unreachable: ['Out of contact', '失联'],
});

const TONES: Partial<Record<string, Tone>> = {
  pending: 'warning',
  unreachable: 'warning',
  succeeded: 'success',
  failed: 'danger',
  cancelled: 'neutral',
  cancelling: 'neutral',
};

/** Values of the list's `state` filter. */
export const ACTIVE = 'placing,staging,running,finishing';
const ENDED = 'succeeded,failed,cancelled';

export function hasEnded(task: Pick<Task, 'state'>): boolean {
  return ENDED.split(',').includes(task.state);
}

/** Whether its provider is unreachable, so that its state is only the last known one. */
export function isUnreachable({ state, reason }: Task): boolean {
  return reason?.code === 'peer_unreachable' && ['staging', 'running', 'finishing'].includes(state);
}

/** Whether it is an array, or has not got past waiting for other tasks. Neither has a placement of its own. */
export function isDeferred({ array, reason }: Task): boolean {
  return Boolean(array) || ['waiting_for_tasks', 'dependency_failed'].includes(reason?.code ?? '');
}

/** The number of tasks that a `state` filter selects. */
export function countOf(counts: Schema['TaskCounts'], filter: string): number {
  if (!filter) return counts.total;
  const states = filter.replace('open', `pending,${ACTIVE}`).replace('ended', ENDED).split(',');
  return Object.entries(counts.states).reduce((sum, [state, count]) => sum + (states.includes(state) ? count : 0), 0);
}

/** The values that end the name of a sweep's element, as in `train[lr=0.1]`. */
const SWEPT_VALUES = /\[\w+=.*\]$/;

/** A plain array's elements have its name, and are told apart by their index. */
export function nameOf({ name, element }: Task): string {
  return element && !SWEPT_VALUES.test(name) ? `${name}[${element.index}]` : name;
}

/** The name of an element's array. A long one is shortened. */
export function arrayNameOf({ name }: Pick<Task, 'name'>): string {
  return name.replace(SWEPT_VALUES, '');
}

/** As in `Running 2 · Succeeded 8`. */
export function elementCounts({ states }: Schema['ArrayView']): string {
  return Object.entries(states)
    .map(([state, count]) => `${stateLabel(state)} ${number(count)}`)
    .join(' · ');
}

export function taskPath(id: string, search = ''): string {
  return `/tasks/${encodeURIComponent(id)}${search && `?${search}`}`;
}

export function TaskStatus({ task }: { task: Task }): ReactNode {
  const state =
    task.cancel_requested && !hasEnded(task) ? 'cancelling' : isUnreachable(task) ? 'unreachable' : task.state;
  return <Status tone={TONES[state] ?? 'accent'}>{stateLabel(state)}</Status>;
}

export function PoolLink({ region, pool }: { region: string; pool: string }): ReactNode {
  return <Link to={poolPath(region, pool)}>{pool}</Link>;
}

/** The current time, updated every second while `ticking`. */
export function useNow(ticking: boolean): number {
  const [, setTick] = useState(0);
  useEffect(() => {
    if (!ticking) return undefined;
    const timer = setInterval(() => setTick((tick) => tick + 1), 1000);
    return () => clearInterval(timer);
  }, [ticking]);
  return Date.now();
}
