/** The last lines of both streams of a task's latest run. */

import type { ReactNode } from 'react';
import { Link } from 'react-router';
import { Loaded } from '@/ui/states';
import { taskPath, type Task } from '../task';
import { LogRows } from './LogRows';
import './logs.css';
import { streamLabel, t } from './texts';
import { isGone, isLost, useLogSize, useTail, type LogSource } from './useLog';

const TAIL_ROWS = 12;

function StreamTail({ source, size }: { source: LogSource; size: number }): ReactNode {
  const query = useTail(source, size);
  const label = streamLabel(source.stream);
  if (isGone(query.error)) return <p className="muted">{t.deleted}</p>;
  return (
    <div className="log-tail">
      <div className="row">
        <small className="muted">{label}</small>
        <span className="spacer" />
        <Link to={taskPath(source.task, `tab=logs&stream=${source.stream}`)}>{t.whole}</Link>
      </div>
      <Loaded query={query}>
        {(text) => (
          <div className="log" role="group" aria-label={label} tabIndex={0}>
            <div>
              <LogRows text={text} rows={text.rows(Math.max(0, text.rowCount - TAIL_ROWS), TAIL_ROWS)} />
            </div>
          </div>
        )}
      </Loaded>
    </div>
  );
}

function RunTail({ task, run, lost }: { task: string; run: number; lost: boolean }): ReactNode {
  const query = useLogSize(task, run);
  if (isGone(query.error)) return <p className="muted">{lost ? t.lostWhy : t.deleted}</p>;
  return (
    <Loaded query={query}>
      {({ stdout_bytes, stderr_bytes, complete }) => (
        <div className="stack">
          {lost && <p className="muted">{t.copy}</p>}
          {stderr_bytes > 0 && <StreamTail source={{ task, run, stream: 'stderr' }} size={stderr_bytes} />}
          {stdout_bytes > 0 && <StreamTail source={{ task, run, stream: 'stdout' }} size={stdout_bytes} />}
          {stdout_bytes + stderr_bytes === 0 && <p className="muted">{complete ? t.empty : t.emptyYet}</p>}
        </div>
      )}
    </Loaded>
  );
}

/** For a task that has had a run. */
export function LogTail({ task }: { task: Task }): ReactNode {
  return <RunTail key={task.runs} task={task.id} run={task.runs} lost={isLost(task, task.runs)} />;
}
