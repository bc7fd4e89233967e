/** Links to the logs of the tasks that a task waits for, or has failed with. */

import type { ReactNode } from 'react';
import { Link } from 'react-router';
import type { Schema } from '@/api/client';
import { texts } from '@/i18n';
import { useSpec } from './document';
import { taskPath, type Task } from './task';

const t = texts({
  build: ['See the build of its Python environment', '查看其 Python 环境的构建'],
  other: [(id: string) => `See task ${id}`, (id: string) => `查看任务 ${id}`],
});

const TASK_ID = /\b[0-9A-Z]{26}\b/g;

/** The tasks that the reason of this one names. */
export function awaitedIds({ reason }: Task): string[] {
  return reason?.detail.match(TASK_ID) ?? [];
}

/** The build is the only awaited task that the document does not name. */
function isBuild(id: string, { environment, after = [], after_any = [], inputs = [] }: Schema['TaskSpec']): boolean {
  const named = [...after, ...after_any, ...inputs.map(({ from }) => from ?? '')];
  return Boolean(environment) && !named.some((reference) => reference.includes(id));
}

export function AwaitedTasks({ task }: { task: Task }): ReactNode {
  const spec = useSpec(task.id).data;
  return awaitedIds(task).map((id) => (
    <div key={id}>
      <Link to={taskPath(id, 'tab=logs')}>{spec && isBuild(id, spec) ? t.build : t.other(id)}</Link>
    </div>
  ));
}
