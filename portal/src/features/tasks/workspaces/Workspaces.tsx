/** A project's workspaces. */

import { useQuery } from '@tanstack/react-query';
import { Button, Form, Input } from 'antd';
import { useState, type ReactNode } from 'react';
import { Link, useNavigate } from 'react-router';
import { body, http, idempotencyKey, POLL, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { quoted, QuotedButton, type Quoted } from '@/features/billing/QuotedDialog';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { DataTable } from '@/ui/DataTable';
import { DialogButton } from '@/ui/Dialog';
import { duration } from '@/ui/format';
import { NodeNote } from '@/ui/NodeDetail';
import { NumberField } from '@/ui/NumberField';
import { did, reached } from '@/ui/outcomes';
import { Page } from '@/ui/Page';
import { actionsColumn, IN_ROW } from '@/ui/rowActions';
import { Notice } from '@/ui/states';
import { usePaging } from '@/ui/url';
import { useLifetimeCosts, type CostOf } from '../lifetime';
import { costText } from '../list/runs';
import { OpenApp } from '../OpenApp';
import { CurrentProject, ProjectPanel, type InProject } from '../ProjectList';
import { formPath } from '../submit/kinds';
import { taskPath } from '../task';
import { quoteStart, StartWorkspace } from './Start';
import { workspaceStates } from './states';

const IDLE_S = 3600;

const t = texts({
  title: ['Workspaces', '工作空间'],
  about: [
    'Tasks for interactive work. The home folder is kept between starts.',
    '用于交互式工作的任务，主目录在多次启动之间保留。',
  ],
  create: ['Create workspace', '创建工作空间'],
  gpus: ['Accelerators', '加速卡'],
  gpusHint: ['Such as H800:1.', '例如 H800:1。'],
  extend: ['Extend', '延长'],
  extendEffect: [(time: string) => `Its time limit is ${time} away.`, (time: string) => `距离运行时限还有 ${time}。`],
  by: ['More time', '延长时间'],
  hours: ['h', '小时'],
  cpu: ['Cores', '核数'],
  memory: ['Memory', '内存'],
  image: ['Image', '镜像'],
  idle: ['Stop when idle for', '空闲多久后停止'],
  minutes: ['min', '分钟'],
  never: ['0 for never', '0 表示永不停止'],
  terminal: ['Terminal', '终端'],
  withoutChips: ['Without accelerators', '不使用加速卡'],
  keep: ['Keep running', '保持运行'],
  keepEffect: ['The idle time begins again.', '空闲时间重新计算。'],
  stop: ['Stop', '停止'],
  stopEffect: ['Its programs end. Only the home folder is kept.', '其中的程序将结束，仅保留主目录。'],
  removeEffect: ['The files in its home are deleted, and cannot be restored.', '主目录中的文件将被删除，且无法恢复。'],
  stopsIn: [(time: string) => `Stops in ${time}`, (time: string) => `将在 ${time} 后停止`],
  cost: ['Cost', '费用'],
  home: [(cost: string) => `Home: ${cost}`, (cost: string) => `主目录：${cost}`],
  none: ['This project has no workspaces', '该项目没有工作空间'],
  use: [
    'Create one, and enter it here in a terminal or JupyterLab, or with causeway ssh NAME.',
    '创建后可在此处通过终端或 JupyterLab 进入，也可使用 causeway ssh 名称。',
  ],
  extended: ['The time limit is extended', '运行时限已延长'],
});

type Workspace = Schema['WorkspaceView'];
type Spec = Workspace['spec'];

const TEXT_FIELDS = ['gpus', 'cpu', 'memory', 'image'] as const;

type Resources = Partial<Record<(typeof TEXT_FIELDS)[number], string | null>> & { idle: number };

/** `spec` with the values of a form. An empty field restores its default. */
function changed(spec: Partial<Spec>, values: Resources): Spec {
  const given = TEXT_FIELDS.filter((name) => name in values).map((name) => [name, values[name]?.trim() || null]);
  return { ...spec, ...Object.fromEntries(given), idle_after_s: Math.round(values.idle * 60) } as Spec;
}

/** Only the idle time of a workspace that has not stopped can change. */
function ResourceFields({ stopped }: { stopped: boolean }): ReactNode {
  return (
    <>
      {stopped &&
        TEXT_FIELDS.map((name) => (
          <Form.Item key={name} name={name} label={t[name]} extra={name === 'gpus' && t.gpusHint}>
            <Input autoComplete="off" spellCheck={false} />
          </Form.Item>
        ))}
      <NumberField name="idle" label={t.idle} extra={t.never} required suffix={t.minutes} />
    </>
  );
}

function Actions({ workspace }: { workspace: Workspace }): ReactNode {
  const { can } = useAccess();
  const { name, project, state, spec, task, stops_in_s, time_left_s, without_chips } = workspace;
  const target = { headers: { 'X-Project': project }, params: { path: { workspace: name } } };

  // The key changes only after a success, so a repeat after a lost response adds no more time.
  const [key, setKey] = useState(idempotencyKey);
  const quoteExtension = async (by_s: number): Promise<Quoted<void>> => {
    const request = { ...target, body: { by_s } };
    const quote = await body(http.POST('/v1/workspaces/{workspace}/extend:quote', request));

    return quoted(quote, async (query) => {
      const headers = { ...target.headers, 'Idempotency-Key': `${key}-${by_s}` };
      const params = { ...target.params, query };
      await http.POST('/v1/workspaces/{workspace}/extend', { ...request, headers, params });
      setKey(idempotencyKey());
    });
  };

  const named = (label: string) => ({ label, title: `${label} ${name}`, button: IN_ROW }) as const;
  const [stopped, maySubmit] = [state === 'stopped', can('submit', project)];
  return (
    <>
      {maySubmit && state === 'running' && task && <Link to={taskPath(task, 'tab=terminal')}>{t.terminal}</Link>}
      {maySubmit && state === 'running' && task && <OpenApp task={task} app="jupyterlab" button={IN_ROW} />}
      {maySubmit && time_left_s != null && (
        <QuotedButton<{ hours: number }, void>
          {...named(t.extend)}
          description={t.extendEffect(duration(time_left_s * 1000))}
          initialValues={{ hours: 24 }}
          done={t.extended}
          ask={({ hours }) => quoteExtension(Math.round(hours * 3600))}
        >
          <NumberField name="hours" label={t.by} required min={0.01} suffix={t.hours} />
        </QuotedButton>
      )}
      {maySubmit && stops_in_s != null && stops_in_s !== time_left_s && (
        <QuotedButton
          {...named(t.keep)}
          description={t.keepEffect}
          done={reached(name, workspaceStates.label)}
          ask={() => quoteStart(workspace, without_chips)}
        />
      )}
      {maySubmit && stopped && <StartWorkspace workspace={workspace} hasChips={Boolean(spec.gpus)} button={IN_ROW} />}
      {maySubmit && (
        <DialogButton<Resources, unknown>
          {...named(common.edit)}
          confirm={common.save}
          initialValues={{ ...spec, idle: (spec.idle_after_s ?? IDLE_S) / 60 }}
          done={did.save(name)}
          onSubmit={(values) => http.PUT('/v1/workspaces/{workspace}/spec', { ...target, body: changed(spec, values) })}
        >
          <ResourceFields stopped={stopped} />
        </DialogButton>
      )}
      {can('cancel', project) && (state === 'starting' || state === 'running') && (
        <DialogButton
          danger
          {...named(t.stop)}
          description={t.stopEffect}
          done={reached(name, workspaceStates.label)}
          onSubmit={() => http.POST('/v1/workspaces/{workspace}/stop', target)}
        />
      )}
      {can('cancel', project) && stopped && (
        <DialogButton
          danger
          {...named(common.remove)}
          description={t.removeEffect}
          done={did.remove(name)}
          onSubmit={() => http.DELETE('/v1/workspaces/{workspace}', target)}
        />
      )}
    </>
  );
}

function State({ workspace: { state, detail, stops_in_s } }: { workspace: Workspace }): ReactNode {
  const note = stops_in_s == null ? detail && <NodeNote text={detail} /> : t.stopsIn(duration(stops_in_s * 1000));
  return (
    <>
      {workspaceStates.status(state)}
      {note && <div className="muted">{note}</div>}
    </>
  );
}

function Cost({ workspace, costOf }: { workspace: Workspace; costOf: CostOf }): ReactNode {
  const home = costOf(workspace.volume_id).filter(({ amount_micro }) => amount_micro > 0);
  return (
    <>
      {costText(costOf(workspace.id))}
      {home.length > 0 && <div className="muted">{t.home(costText(home))}</div>}
    </>
  );
}

function chips({ spec, state, without_chips }: Workspace): string {
  return spec.gpus && without_chips && state !== 'stopped' ? t.withoutChips : (spec.gpus ?? common.none);
}

function WorkspaceList({ project }: InProject): ReactNode {
  const { can } = useAccess();
  const navigate = useNavigate();
  const paging = usePaging();
  const headers = { 'X-Project': project };
  const workspaces = useQuery({
    queryKey: ['workspaces', project, paging.query],
    queryFn: () => body(http.GET('/v1/workspaces', { headers, params: { query: paging.query } })),
    ...POLL,
  });
  const ids = (workspaces.data?.items ?? []).flatMap(({ id, volume_id }) => [id, volume_id]);
  const costOf = useLifetimeCosts(project, ids);
  return (
    <ProjectPanel
      project={project}
      actions={
        can('submit', project) && (
          <Button onClick={() => void navigate(formPath('workspace', project))}>{t.create}</Button>
        )
      }
    >
      <DataTable<Workspace>
        label={t.title}
        query={workspaces}
        paging={paging}
        rowKey={({ name }) => name}
        empty={<Notice title={t.none}>{t.use}</Notice>}
        columns={[
          { title: common.name, cell: ({ name, task }) => (task ? <Link to={taskPath(task)}>{name}</Link> : name) },
          { title: common.state, wrap: true, cell: (workspace) => <State workspace={workspace} /> },
          { title: common.region, secondary: true, cell: ({ region }) => region },
          { title: t.gpus, secondary: true, cell: chips },
          can('cost', project) && {
            title: t.cost,
            align: 'right',
            cell: (workspace) => <Cost workspace={workspace} costOf={costOf} />,
          },
          { title: common.user, secondary: true, cell: ({ created_by }) => created_by },
          actionsColumn((workspace) => <Actions workspace={workspace} />),
        ]}
      />
    </ProjectPanel>
  );
}

export default function Workspaces(): ReactNode {
  return (
    <Page title={t.title} description={t.about}>
      <CurrentProject>{(project) => <WorkspaceList project={project} />}</CurrentProject>
    </Page>
  );
}
