/** Recent tasks and open alerts. They are plain lists, which keeps the table component out of the first load. */

import { CheckOutlined } from '@ant-design/icons';
import type { ReactNode } from 'react';
import { Link } from 'react-router';
import { api, POLL } from '@/api/client';
import { useAccess } from '@/api/session';
import { taskPath, TaskStatus } from '@/features/tasks/task';
import { language, texts } from '@/i18n';
import { alertKind, chineseSummary } from '@/i18n/alerts';
import { reasonTitle } from '@/i18n/reasons';
import { Panel } from '@/ui/Page';
import { Loaded, Notice } from '@/ui/states';
import { Time } from '@/ui/Time';

const t = texts({
  tasks: ['Recent tasks', '最近的任务'],
  allTasks: ['All tasks', '全部任务'],
  noTasks: ['No tasks yet', '还没有任务'],
  noOwnTasks: ["This region's own users have submitted no tasks", '本区域的用户尚未提交任务'],
  first: ['Run the first one', '运行第一个任务'],
  alerts: ['Open alerts', '未处理的告警'],
  allAlerts: ['All alerts', '全部告警'],
  noAlerts: ['Nothing needs attention', '没有需要处理的告警'],
});

export function RecentTasks(): ReactNode {
  const { can, canAnywhere } = useAccess();
  const query = api.useQuery('get', '/v1/tasks', { params: { query: { limit: 6 } } });
  // Guests are not in this list, but may be on the same page.
  const title = can('inspect') || can('cost') ? t.noOwnTasks : t.noTasks;
  const empty = <Notice title={title} action={canAnywhere('submit') && <Link to="/tasks/new">{t.first}</Link>} />;
  return (
    <Panel title={t.tasks} actions={<Link to="/tasks">{t.allTasks}</Link>} flush>
      <Loaded query={query}>
        {({ items }) =>
          items.length === 0
            ? empty
            : items.map((task) => (
                <Link key={task.id} to={taskPath(task.id)} className="feed-item recent-task">
                  <span>
                    <TaskStatus task={task} />
                  </span>
                  <strong>{task.name}</strong>
                  <small className="muted wide-only">
                    {task.reason && task.state !== 'cancelled'
                      ? reasonTitle(task.reason.code)
                      : task.place && `${task.place.region} / ${task.place.pool}`}
                  </small>
                  <small className="muted">
                    <Time value={task.submitted_at} />
                  </small>
                </Link>
              ))
        }
      </Loaded>
    </Panel>
  );
}

export function OpenAlerts(): ReactNode {
  const query = api.useQuery('get', '/v1/alerts', { params: { query: { state: 'open', limit: 4 } } }, POLL);
  return (
    <Panel title={t.alerts} actions={<Link to="/admin/alerts">{t.allAlerts}</Link>} flush>
      <Loaded query={query}>
        {({ items }) =>
          items.length === 0 ? (
            <Notice tone="success" icon={<CheckOutlined />} title={t.noAlerts} />
          ) : (
            items.map((alert) => (
              <Link key={alert.id} to="/admin/alerts" className="feed-item open-alert">
                <strong>{alertKind(alert.kind)}</strong>
                <small className="muted">
                  <Time value={alert.last_at} />
                </small>
                <small className="muted" title={alert.summary}>
                  {(language.get() === 'zh' && chineseSummary(alert)) || <span lang="en">{alert.summary}</span>}
                </small>
              </Link>
            ))
          )
        }
      </Loaded>
    </Panel>
  );
}
