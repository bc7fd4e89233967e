/** The buttons that run a task again. Unless it succeeded, each starts from its checkpoint by default. */

import { Button, Form, Input, Select } from 'antd';
import { useState, type ReactNode } from 'react';
import { useNavigate } from 'react-router';
import { api, idempotencyKey } from '@/api/client';
import { quoted, QuotedButton, type Quoted } from '@/features/billing/QuotedDialog';
import { texts } from '@/i18n';
import { bytes, dateTime } from '@/ui/format';
import { useCheckpoints } from '../choices';
import { canResume, copyOf, defaultStart, quoteRetry, quoteTask, submit, type Start } from '../commands';
import { useSpec } from '../document';
import { hasEnded, isDeferred, taskPath, type Task } from '../task';
import { StartWorkspace } from '../workspaces/Start';

const t = texts({
  rerun: ['Rerun', '重新运行'],
  retry: ['Retry', '重试'],
  what: [
    'A new task is submitted in the same project, with the same document and inputs.',
    '将以相同的文档和输入在原项目中提交一个新任务。',
  ],
  elements: ['Retry elements', '重试子任务'],
  elementsWhat: [
    'The failed and cancelled elements run again, from their checkpoints if they have any.',
    '失败和已取消的子任务将重新运行；如有检查点，则从检查点继续。',
  ],
  workspace: ['Start workspace', '启动工作空间'],
  submitted: ['Task submitted', '任务已提交'],
  edit: ['Edit and rerun', '修改后运行'],
  editAll: ['Edit and rerun the sweep', '修改后运行整批任务'],
  start: ['Start from', '起点'],
  latest: ['The latest checkpoint', '最新检查点'],
  fresh: ['The beginning', '从头开始'],
  max_runtime: ['Time limit', '运行时限'],
  memory: ['Memory', '内存'],
  storage: ['Scratch storage', '临时存储'],
  same: [(example: string) => `As before, or such as ${example}`, (example: string) => `保持不变，或填写如 ${example}`],
  retried: ['The elements run again', '子任务已重新提交'],
});

const LIMITS = [
  ['max_runtime', '48h'],
  ['memory', '64 GiB'],
  ['storage', '500 GiB'],
] as const;

type Values = { start?: Start } & Partial<Record<(typeof LIMITS)[number][0], string>>;

function StartField({ task }: { task: Task }): ReactNode {
  const older = useCheckpoints(task).data?.items.slice(1) ?? [];
  const spec = useSpec(task.id).data;
  if (!canResume(task, spec)) return null;
  const options = [
    { value: 'latest', label: t.latest },
    ...older.map((one) => ({ value: one.digest, label: `${dateTime(one.saved_at)} · ${bytes(one.size_bytes)}` })),
    { value: 'fresh', label: t.fresh },
  ];
  return (
    <Form.Item name="start" label={t.start} initialValue={defaultStart(task)}>
      <Select options={options} />
    </Form.Item>
  );
}

/** Opens the task in the form. An element runs again through its array. */
export function EditAndRerun({ task }: { task: Task }): ReactNode {
  const navigate = useNavigate();
  const search = new URLSearchParams({ from: task.element?.array ?? task.id, project: task.project ?? '' });

  // Unchanged, a failed task would usually fail again.
  return (
    <Button
      type={task.state === 'failed' ? 'primary' : 'default'}
      onClick={() => void navigate(`/tasks/new?${search}`)}
    >
      {task.element ? t.editAll : t.edit}
    </Button>
  );
}

function RunTaskAgain({ task }: { task: Task }): ReactNode {
  const navigate = useNavigate();
  const [key] = useState(idempotencyKey);
  const isRetry = !isDeferred(task) && task.runs > 0 && ['failed', 'cancelled'].includes(task.state);
  const show = (next: Task): unknown => navigate(taskPath(next.id));

  const askRetry = ({ start, ...limits }: Values): Promise<Quoted<unknown>> => {
    const changes = {
      ...Object.fromEntries(Object.entries(limits).filter(([, value]) => value?.trim())),
      ...(start === 'fresh' ? { fresh: true } : start !== 'latest' && { checkpoint: start }),
    };
    return quoteRetry(task, key, changes, show);
  };
  const askRerun = async ({ start }: Values): Promise<Quoted<unknown>> => {
    const copy = await copyOf(task, start);
    return quoted(await quoteTask(copy), (query) => submit(copy, `${key}-${task.id}`, query).then(show));
  };

  return (
    <>
      <EditAndRerun task={task} />
      {Boolean(task.array?.states.failed ?? task.array?.states.cancelled) && (
        <QuotedButton
          label={t.elements}
          title={t.elements}
          description={t.elementsWhat}
          done={t.retried}
          ask={() => quoteRetry(task, idempotencyKey(), {})}
        />
      )}
      <QuotedButton
        label={isRetry ? t.retry : t.rerun}
        title={isRetry ? t.retry : t.rerun}
        button={{ type: isRetry && task.state === 'cancelled' ? 'primary' : 'default' }}
        description={t.what}
        done={t.submitted}
        ask={isRetry ? askRetry : askRerun}
      >
        <StartField task={task} />
        {isRetry &&
          LIMITS.map(([name, example]) => (
            <Form.Item key={name} name={name} label={t[name]}>
              <Input autoComplete="off" placeholder={t.same(example)} />
            </Form.Item>
          ))}
      </QuotedButton>
    </>
  );
}

/** A copy of a workspace's or a service's task would be charged, but neither listed nor stopped with them. */
export function RunAgain({ task }: { task: Task }): ReactNode {
  const row = api.useQuery('get', '/v1/tasks/{id}/row', { params: { path: { id: task.id } } }).data;
  if (!row || row.service) return null;
  if (!row.workspace) return <RunTaskAgain task={task} />;

  const workspace = { project: task.project ?? 'default', name: row.workspace };
  return hasEnded(task) && <StartWorkspace workspace={workspace} hasChips={row.chip_milli > 0} label={t.workspace} />;
}
