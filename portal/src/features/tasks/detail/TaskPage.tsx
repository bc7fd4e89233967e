import { Alert } from 'antd';
import type { ReactNode } from 'react';
import { Link, useParams } from 'react-router';
import { api, POLL } from '@/api/client';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { CopyButton } from '@/ui/Copy';
import { DialogButton } from '@/ui/Dialog';
import { NodeDetail } from '@/ui/NodeDetail';
import { Page } from '@/ui/Page';
import { ProjectContext } from '@/ui/project';
import { Loaded, NotFound } from '@/ui/states';
import { useQueryParams } from '@/ui/url';
import { UrlTabs } from '@/ui/UrlTabs';
import { cancel, mayCancel, mayEnter, mayExtend, mayRerun } from '../commands';
import { words } from '../lineage/labels';
import { Lineage } from '../lineage/Lineage';
import { Logs } from '../logs/Logs';
import { OpenApp } from '../OpenApp';
import { isBuildName } from '../parts';
import { Placement } from '../placement/Placement';
import { ReasonAlert } from '../ReasonAlert';
import { DeleteResults } from '../storage/DeleteResults';
import { WaitingResults } from '../storage/FullStore';
import { arrayNameOf, hasEnded, isDeferred, isUnreachable, nameOf, taskPath, TaskStatus, type Task } from '../task';
import { ArraySummary } from './ArraySummary';
import './detail.css';
import { Extend } from './Extend';
import { RunFiles, RunTerminal } from './Inside';
import { QuoteWarning } from './Quote';
import { Residency } from './Residency';
import { EditAndRerun, RunAgain } from './RunAgain';
import { Summary } from './Summary';
import { TaskDocument } from './TaskDocument';
import { Transfer } from './Transfer';
import { IdleChips, Usage } from './Usage';

const t = texts({
  tasks: ['Runs', '任务'],
  summary: ['Summary', '概况'],
  logs: ['Logs', '日志'],
  usage: ['Usage', '用量'],
  terminal: ['Terminal', '终端'],
  files: ['Files', '文件'],
  placement: ['Placement', '调度'],
  document: ['Document', '任务文档'],
  residency: ['Residency', '数据驻留'],
  cancel: ['Cancel task', '取消任务'],
  cancelWhat: [
    'Its program is stopped, and the time used so far is charged. This cannot be undone.',
    '程序将被终止，已使用的时间照常计费。此操作无法撤销。',
  ],
  cancelled: ['Cancellation requested', '已请求取消'],
  unreachable: [
    'There is no contact with the run. Its state and log are the last known ones. It is kept if contact returns in time.',
    '已与本次运行失去联系，状态和日志为最后已知的内容。若及时恢复联系，本次运行将被保留。',
  ],
  why: ['See why it is not placed', '查看未能调度的原因'],
});

function Actions({ task }: { task: Task }): ReactNode {
  const access = useAccess();
  const hasResults = hasEnded(task) && (task.runs > 0 || Boolean(task.array)) && task.origin === access.region;
  return (
    <>
      {mayEnter(access, task) && <OpenApp task={task.id} app="tensorboard" />}
      {mayEnter(access, task) && <OpenApp task={task.id} app="jupyterlab" />}
      {mayExtend(access, task) && !isBuildName(task.name) && <Extend task={task} />}
      {mayRerun(access, task) && !isBuildName(task.name) && <RunAgain task={task} />}
      {task.element &&
        task.state === 'failed' &&
        task.origin === access.region &&
        access.can('submit', task.project) && <EditAndRerun task={task} />}
      {hasResults && access.can('cancel', task.project) && <DeleteResults id={task.id} name={nameOf(task)} />}
      {mayCancel(access, task) && (
        <DialogButton
          danger
          label={t.cancel}
          title={t.cancel}
          description={t.cancelWhat}
          done={t.cancelled}
          onSubmit={() => cancel(task)}
        />
      )}
    </>
  );
}

function Details({ task }: { task: Task }): ReactNode {
  const access = useAccess();
  const { can } = access;
  const isOpen = mayEnter(access, task);
  const [{ tab }] = useQueryParams();
  // A task that waits for its project's quota has not been offered to any region.
  const isUnplaced =
    !isDeferred(task) && task.reason?.code !== 'quota_exceeded' && (task.runs === 0 || task.state === 'pending');
  // Also true of a task that was cancelled while it waited for others, which has no residency record.
  const neverLeft = task.runs === 0 && task.durability === 'local' && task.inputs_kept === 'origin_only';
  const summary = task.array ? <ArraySummary task={task} array={task.array} /> : <Summary task={task} />;
  return (
    <Page
      title={nameOf(task)}
      badge={<TaskStatus task={task} />}
      back={
        task.element ? { to: taskPath(task.element.array), label: arrayNameOf(task) } : { to: '/tasks', label: t.tasks }
      }
      description={
        <span className="row">
          <code>{task.id}</code> <CopyButton text={task.id} />
        </span>
      }
      actions={<Actions task={task} />}
    >
      {task.reason && ['failed', 'pending'].includes(task.state) && (
        <ReasonAlert reason={task.reason} task={task} failed={task.state === 'failed'}>
          {isUnplaced && tab !== 'placement' && (
            <Link className="underlined" to={taskPath(task.id, 'tab=placement')}>
              {t.why}
            </Link>
          )}
        </ReasonAlert>
      )}
      {!hasEnded(task) && task.origin === access.region && (task.array || task.reason?.code === 'budget_exceeded') && (
        <QuoteWarning task={task} />
      )}
      {isUnreachable(task) && (
        <Alert
          showIcon
          type="warning"
          title={t.unreachable}
          description={<NodeDetail>{task.reason?.detail}</NodeDetail>}
        />
      )}
      {task.state === 'finishing' && task.reason?.code === 'disk_full' && (
        <WaitingResults detail={task.reason.detail} />
      )}
      {['staging', 'finishing'].includes(task.state) && !task.array && <Transfer task={task} />}
      {task.state === 'running' && !task.array && <IdleChips task={task} />}
      <UrlTabs
        tabs={[
          { key: 'summary', label: t.summary, children: summary },
          !task.array && can('logs', task.project) && { key: 'logs', label: t.logs, children: <Logs task={task} /> },
          !task.array && task.runs > 0 && { key: 'usage', label: t.usage, children: <Usage task={task} /> },
          isOpen && { key: 'terminal', label: t.terminal, children: <RunTerminal task={task} /> },
          isOpen && { key: 'files', label: t.files, children: <RunFiles task={task} /> },
          !isDeferred(task) && { key: 'placement', label: t.placement, children: <Placement task={task} /> },
          { key: 'document', label: t.document, children: <TaskDocument task={task} /> },
          {
            key: 'lineage',
            label: words.lineage,
            children: <Lineage project={task.project ?? 'default'} subject={task.id} state={task.state} />,
          },
          !neverLeft && { key: 'residency', label: t.residency, children: <Residency task={task} /> },
        ]}
      />
    </Page>
  );
}

function LoadedTask({ id }: { id: string }): ReactNode {
  // A lost connection to the provider causes no event at first.
  const query = api.useQuery(
    'get',
    '/v1/tasks/{id}',
    { params: { path: { id } } },
    { refetchInterval: ({ state }) => (state.data?.place && !hasEnded(state.data) ? POLL.refetchInterval : false) },
  );
  return (
    <Loaded query={query}>
      {(task) => (
        <ProjectContext value={task.project}>
          <Details task={task} />
        </ProjectContext>
      )}
    </Loaded>
  );
}

export default function TaskPage(): ReactNode {
  const { id = '' } = useParams();
  return /^[0-9a-z]{26}$/i.test(id) ? <LoadedTask key={id} id={id} /> : <NotFound />;
}
