/** Cancels or reruns the selected tasks, and reports those for which it failed. */

import { Alert, Button } from 'antd';
import { useState, type ReactNode } from 'react';
import { Link } from 'react-router';
import { idempotencyKey } from '@/api/client';
import { quoted, QuotedDialog, type Quoted } from '@/features/billing/QuotedDialog';
import { texts } from '@/i18n';
import { Dialog } from '@/ui/Dialog';
import { ErrorAlert, ErrorDetail, errorTitle } from '@/ui/states';
import { cancel, copyOf, quoteTask, submit } from '../commands';
import { taskPath, type Task } from '../task';

const tasks = (count: number): string => (count === 1 ? '1 task' : `${count} tasks`);

const t = texts({
  cancel: [(count: number) => `Cancel ${tasks(count)}`, (count: number) => `取消 ${count} 个任务`],
  rerun: [(count: number) => `Rerun ${tasks(count)}`, (count: number) => `重新运行 ${count} 个任务`],
  cancelWhat: [
    'Their programs are stopped, and the time used so far is charged. This cannot be undone.',
    '程序将被终止，已使用的时间照常计费。此操作无法撤销。',
  ],
  rerunWhat: [
    'Each is submitted as a new task in its project, with the same document and inputs. One that has not succeeded starts from its checkpoint.',
    '每个任务将以相同的文档和输入在原项目中重新提交。未成功的任务将从其检查点继续。',
  ],
  cancelDone: [(count: number) => `Cancelled ${tasks(count)}`, (count: number) => `已取消 ${count} 个任务`],
  rerunDone: [(count: number) => `Submitted ${tasks(count)}`, (count: number) => `已提交 ${count} 个任务`],
  failed: [
    (count: number) => `It failed for ${tasks(count)}, still selected:`,
    (count: number) => `${count} 个任务操作失败，仍保持选中：`,
  ],
});

const PARALLEL_CALLS = 3;

interface Failure {
  task: Task;
  error: unknown;
}

async function applyToAll(all: Task[], action: (task: Task) => Promise<unknown>): Promise<Failure[]> {
  const failures: Failure[] = [];
  const queue = all.values();
  const work = async (): Promise<void> => {
    for (const task of queue) await action(task).catch((error: unknown) => failures.push({ task, error }));
  };
  await Promise.all(Array.from({ length: PARALLEL_CALLS }, work));
  return failures;
}

/** Quotes a copy of each task. `run` starts one of them at its quote, or fails as its quote did. */
async function quoteCopies(
  all: Task[],
  key: string,
): Promise<{ terms: ReactNode; isEmpty: boolean; run: (task: Task) => Promise<unknown> }> {
  const copies = new Map<Task, Quoted<unknown>>();
  const failures = await applyToAll(all, async (task) => {
    const copy = await copyOf(task);
    const quote = await quoteTask(copy, { hold: false });
    copies.set(
      task,
      quoted(quote, (query) => submit(copy, `${key}-${task.id}`, query)),
    );
  });
  const errorOf = (task: Task): unknown => failures.find((failure) => failure.task === task)?.error;

  const terms = all.map((task) => (
    <section key={task.id} className="stack">
      <h3>{task.name}</h3>
      {copies.get(task)?.terms ?? <ErrorAlert error={errorOf(task)} />}
    </section>
  ));
  const run = (task: Task): Promise<unknown> => copies.get(task)?.start?.() ?? Promise.reject(errorOf(task) as Error);
  return { terms, isEmpty: copies.size === 0, run };
}

export type Verb = 'cancel' | 'rerun';

export function BulkButton({ verb, count, onClick }: { verb: Verb; count: number; onClick: () => void }): ReactNode {
  return (
    count > 0 && (
      <Button danger={verb === 'cancel'} onClick={onClick}>
        {t[verb](count)}
      </Button>
    )
  );
}

interface BulkDialogProps {
  verb: Verb;
  tasks: Task[];
  /** Receives the tasks for which the action succeeded. */
  onDone: (done: Task[]) => void;
  onClose: () => void;
}

export function BulkDialog({ verb, tasks: all, onDone, onClose }: BulkDialogProps): ReactNode {
  const [key] = useState(idempotencyKey);
  const apply = async (action: (task: Task) => Promise<unknown>): Promise<Failure[]> => {
    const failures = await applyToAll(all, action);
    onDone(all.filter((task) => !failures.some((failure) => failure.task === task)));
    return failures;
  };
  const report = (failures: Failure[]): ReactNode => (
    <div className="stack dialog">
      {failures.length < all.length && (
        <Alert type="success" showIcon title={t[`${verb}Done`](all.length - failures.length)} />
      )}
      {failures.length > 0 && <Alert type="error" showIcon title={t.failed(failures.length)} />}
      {failures.map(({ task, error }) => (
        <div key={task.id}>
          <p>
            <Link to={taskPath(task.id)}>{task.name}</Link> · {errorTitle(error)}
          </p>
          <div className="muted">
            <ErrorDetail error={error} />
          </div>
        </div>
      ))}
    </div>
  );
  const title = t[verb](all.length);
  const dialog = { title, confirm: title, result: report, onClose };

  if (verb === 'rerun') {
    const ask = async (): Promise<Quoted<Failure[]>> => {
      const { terms, isEmpty, run } = await quoteCopies(all, key);
      return { terms, start: isEmpty ? undefined : () => apply(run) };
    };
    return <QuotedDialog {...dialog} description={t.rerunWhat} ask={ask} />;
  }

  const description = (
    <div className="stack">
      {t.cancelWhat}
      <ul className="task-names" tabIndex={0}>
        {all.map((task) => (
          <li key={task.id}>{task.name}</li>
        ))}
      </ul>
    </div>
  );
  return <Dialog {...dialog} danger description={description} onSubmit={() => apply(cancel)} />;
}
