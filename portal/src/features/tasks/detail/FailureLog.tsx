/** The end of the log that explains a failure: the task's own, that of a task it waited for, or an element's. */

import type { ReactNode } from 'react';
import { Link } from 'react-router';
import { api } from '@/api/client';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { Panel } from '@/ui/Page';
import { awaitedIds } from '../AwaitedTasks';
import { LogTail } from '../logs/LogTail';
import { isBuildName } from '../parts';
import { nameOf, taskPath, type Task } from '../task';

const t = texts({
  title: ['End of the log', '日志末尾'],
  build: ['The build of its environment', '其运行环境的构建'],
});

/** `cause` is the task whose log is shown. */
function Tail({ cause, isOwn }: { cause?: Task; isOwn?: boolean }): ReactNode {
  const { can } = useAccess();
  if (!cause || cause.runs === 0 || !can('logs', cause.project)) return null;

  const source = <Link to={taskPath(cause.id)}>{isBuildName(cause.name) ? t.build : nameOf(cause)}</Link>;
  return (
    <Panel title={t.title} description={!isOwn && source}>
      <LogTail task={cause} />
    </Panel>
  );
}

function AwaitedTail({ id }: { id: string }): ReactNode {
  return <Tail cause={api.useQuery('get', '/v1/tasks/{id}', { params: { path: { id } } }).data} />;
}

function ElementTail({ array }: { array: string }): ReactNode {
  const query = { array, state: 'failed', limit: 1 };
  return <Tail cause={api.useQuery('get', '/v1/tasks', { params: { query } }).data?.items[0]} />;
}

export function FailureLog({ task }: { task: Task }): ReactNode {
  if (task.state !== 'failed') return null;

  const [awaited] = awaitedIds(task);
  if (task.reason?.code === 'dependency_failed') return awaited && <AwaitedTail id={awaited} />;

  // If some elements have succeeded, their comparison matters more.
  if (task.array) return !task.array.states.succeeded && <ElementTail array={task.id} />;
  return <Tail cause={task} isOwn />;
}
