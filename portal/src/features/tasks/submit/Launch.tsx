/** The last step for a workspace or a service: its price, and the button that starts it. */

import { App } from 'antd';
import type { ReactNode } from 'react';
import { body, CREATE_ONLY, http, send, type Schema } from '@/api/client';
import { quoted, QuotedButton, type Quote, type Quoted } from '@/features/billing/QuotedDialog';
import { texts } from '@/i18n';
import { NumberField } from '@/ui/NumberField';
import { did } from '@/ui/outcomes';
import { serviceStates, type Service } from '../services/service';
import { workspaceStates } from '../workspaces/states';
import { Warning } from './Cautions';
import type { Draft } from './draft';

const GIB = 2 ** 30;

const t = texts({
  price: ['See the price', '查看价格'],
  create: ['Create workspace', '创建工作空间'],
  createEffect: [
    'It starts at once. The total is for each start, up to its time limit. Its home is charged until the workspace is removed.',
    '创建后立即启动。总额按每次启动运行至时限计算。主目录持续计费，直至删除工作空间。',
  ],
  size: ['Size of the home', '主目录容量'],
  idle: ['Stop when idle for', '空闲多久后停止'],
  minutes: ['min', '分钟'],
  never: ['0 for never', '0 表示永不停止'],
  start: ['Start service', '启动服务'],
  startEffect: ['Its replicas are charged until it is taken down.', '副本持续计费，直至服务下线。'],
  update: ['Update service', '更新服务'],
  updateEffect: [
    'If the change needs new replicas, they take over from the present ones once they are ready.',
    '如果修改需要新副本，新副本就绪后将接替现有副本。',
  ],
});

export interface LaunchProps {
  draft: Draft;
  project: string;
  disabled: boolean;
  /** Gets the address of the page that shows the result. */
  onStarted: (path: string) => void;
}

interface Home {
  gib: number;
  idle: number;
}

const HOME: Home = { gib: 20, idle: 60 };

function newWorkspace(draft: Draft, { gib, idle }: Home): Schema['NewWorkspace'] {
  return {
    name: draft.string(['name']),
    size_bytes: Math.round(gib * GIB),
    spec: { idle_after_s: Math.round(idle * 60) },
    document: draft.toJson() as Schema['NewWorkspace']['document'],
  };
}

export function LaunchWorkspace({ draft, project, disabled, onStarted }: LaunchProps): ReactNode {
  const ask = async (home: Home): Promise<Quoted<Schema['WorkspaceView']>> => {
    const request = { headers: { 'X-Project': project }, body: newWorkspace(draft, home) };
    const quote = await body(http.POST('/v1/workspaces:quote', request));

    return quoted(quote, async (query) => {
      const workspace = await body(http.POST('/v1/workspaces', { ...request, params: { query } }));
      onStarted(`/tasks/workspaces?${new URLSearchParams({ project })}`);
      return workspace;
    });
  };
  return (
    <QuotedButton
      label={t.price}
      title={`${t.create} ${draft.string(['name'])}`}
      description={t.createEffect}
      confirm={t.create}
      button={{ type: 'primary', size: 'large', disabled }}
      initialValues={HOME}
      done={({ name, state }) => did.reach(name, workspaceStates.label(state))}
      ask={ask}
    >
      <NumberField name="gib" label={t.size} required min={0.001} suffix="GiB" />
      <NumberField name="idle" label={t.idle} extra={t.never} required suffix={t.minutes} />
    </QuotedButton>
  );
}

/** Sends the text as it is written, so that the node reads it as it reads the CLI's. */
async function sendService<T>(method: string, path: string, draft: Draft, project: string, more = {}): Promise<T> {
  // The form removes a block whose last field is emptied.
  const document = draft.keys(['service']).length > 0 ? draft : draft.with(['service', 'replicas'], 1);
  const headers = { 'Content-Type': 'application/yaml', 'X-Project': project, ...more };
  const response = await send(path, { method, headers, body: document.text });
  return response.json() as Promise<T>;
}

export function LaunchService({
  draft,
  project,
  disabled,
  onStarted,
  edited,
}: LaunchProps & { edited?: string }): ReactNode {
  const { notification } = App.useApp();
  const name = draft.string(['name']);
  const isUpdate = name === edited;
  const verb = isUpdate ? t.update : t.start;

  const start = async (query: { quote: string }): Promise<Service> => {
    const path = `/services/${encodeURIComponent(name)}`;
    const route = `/v1${path}?${new URLSearchParams(query)}`;
    const service = await sendService<Service>('PUT', route, draft, project, isUpdate ? {} : CREATE_ONLY);
    for (const text of service.warnings ?? []) notification.warning({ title: <Warning text={text} />, duration: 0 });
    onStarted(`/tasks${path}?${new URLSearchParams({ project })}`);
    return service;
  };
  const ask = async (): Promise<Quoted<Service>> =>
    quoted(await sendService<Quote>('POST', '/v1/services:quote', draft, project), start);

  return (
    <QuotedButton
      label={t.price}
      title={`${verb} ${name}`}
      description={isUpdate ? t.updateEffect : t.startEffect}
      confirm={verb}
      button={{ type: 'primary', size: 'large', disabled }}
      done={({ name, state }) => did.reach(name, serviceStates.label(state))}
      ask={ask}
    />
  );
}
