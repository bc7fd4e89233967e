import { Drawer } from 'antd';
import type { ReactNode } from 'react';
import { Link } from 'react-router';
import { api } from '@/api/client';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { Loaded } from '@/ui/states';
import { LogTail } from '../logs/LogTail';
import { WhyNotPlaced } from '../placement/Placement';
import { ReasonAlert } from '../ReasonAlert';
import { elementCounts, isDeferred, taskPath, TaskStatus } from '../task';

const t = texts({
  task: ['Task', '任务'],
  open: ['Open the task', '打开任务'],
  noLogs: ['You do not have permission to read its log.', '你没有查看其日志的权限。'],
});

/** A task's reason, with its last log lines or with why it is not placed. */
export function ReasonDrawer({ id, onClose }: { id: string; onClose: () => void }): ReactNode {
  const { can } = useAccess();
  const query = api.useQuery('get', '/v1/tasks/{id}', { params: { path: { id } } });
  const title = query.data && (
    <span className="row">
      <span className="truncate">{query.data.name}</span> <TaskStatus task={query.data} />
    </span>
  );
  return (
    <Drawer
      open
      className="reason-drawer"
      size="min(720px, 100vw)"
      title={title ?? t.task}
      extra={<Link to={taskPath(id)}>{t.open}</Link>}
      onClose={onClose}
    >
      <Loaded query={query}>
        {(task) => {
          const isUnplaced = task.runs === 0 || task.state === 'pending';
          return (
            <div className="stack">
              {task.reason && <ReasonAlert reason={task.reason} task={task} failed={task.state === 'failed'} />}
              {task.array && <p>{elementCounts(task.array)}</p>}
              {isUnplaced && !isDeferred(task) && <WhyNotPlaced task={task} />}
              {!isUnplaced &&
                (can('logs', task.project) ? <LogTail task={task} /> : <p className="muted">{t.noLogs}</p>)}
            </div>
          );
        }}
      </Loaded>
    </Drawer>
  );
}
