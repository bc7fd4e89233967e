/** The details of one box of a lineage. For a task, that is its recipe. */

import { useQuery } from '@tanstack/react-query';
import type { ReactNode } from 'react';
import { Link } from 'react-router';
import { http } from '@/api/client';
import { ApiError } from '@/api/error';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { CodeBlock } from '@/ui/Copy';
import { bytes } from '@/ui/format';
import { Facts, Panel } from '@/ui/Page';
import { Time } from '@/ui/Time';
import { versionPath } from '../datasets/paths';
import { ENVIRONMENT_FOLDER, scriptOf } from '../document';
import { commitText, metricText } from '../list/runs';
import { taskPath } from '../task';
import { joinWords } from '../words';
import { datasetsOf, type Dataset, type Graph, type Recipe, type Vertex } from './graph';
import { kindOf, titleOf } from './labels';

const t = texts({
  submitted: ['Submitted', '提交时间'],
  command: ['Command', '命令'],
  image: ['Image', '镜像'],
  environment: ['Environment', '运行环境'],
  inputs: ['Inputs', '输入'],
  outputs: ['Outputs', '输出'],
  parameters: ['Parameters', '参数'],
  metrics: ['Metrics', '指标'],
  commit: ['Commit', '代码版本'],
  unavailable: ['Expired or deleted', '已过期或已删除'],
  code: ['The code', '代码'],
  size: ['Size', '大小'],
  openTask: ['Open the task', '打开任务'],
  openDataset: ['Open the version', '打开该版本'],
  gone: ['Nothing more is stored about it.', '没有关于它的更多记录。'],
});

function lines(items: string[]): ReactNode {
  return items.length > 0 && [...new Set(items)].map((item) => <div key={item}>{item}</div>);
}

function uploadText(path: string): string {
  return path === '.' ? t.code : path.replace(ENVIRONMENT_FOLDER, '');
}

/** Each input by its address or URL, or else by its path. */
function inputsOf({ view }: Recipe): string[] {
  const taken = Object.entries(view.task_inputs ?? {});
  const inputs = view.document.inputs?.filter(({ path }) => !`${path}/`.startsWith(ENVIRONMENT_FOLDER)) ?? [];

  return inputs.map(({ path, from }) => {
    const [, address] =
      taken.find(([place]) => place !== '.' && `${path}/`.startsWith(place.replace(/\/?$/, '/'))) ?? [];
    return address ?? from ?? uploadText(path);
  });
}

/** The paths of the uploads that the node no longer has. */
async function missingUploads({ view }: Recipe, signal: AbortSignal): Promise<string[]> {
  const missing = [];
  for (const { path, digest, from } of view.document.inputs ?? []) {
    if (!digest || from) continue;
    try {
      await http.HEAD('/v1/artifacts/{digest}', { params: { path: { digest } }, signal });
    } catch (error) {
      if (!(error instanceof ApiError && error.status === 404)) throw error;
      missing.push(path);
    }
  }
  return missing;
}

function RecipeFacts({ recipe, graph }: { recipe: Recipe; graph: Graph }): ReactNode {
  const { row } = recipe;
  const { document } = recipe.view;
  const command = scriptOf(document) ?? joinWords(document.command ?? []);
  const outputs = document.outputs?.map(({ path, to }) => (to ? `${path} → ${to}` : path)) ?? [];
  const parameters = Object.entries(row.parameters).map(([name, value]) => `${name}=${value}`);
  const metrics = Object.entries(row.metrics).map(([name, value]) => `${name}=${metricText(value)}`);

  // The node reports a file that the user may not read as absent.
  const { can } = useAccess();
  const uploads = useQuery({
    queryKey: ['missing-uploads', row.id],
    queryFn: ({ signal }) => missingUploads(recipe, signal),
    enabled: can('outputs', row.project),
  });
  const isGone = (address: string): boolean => graph.vertices.some(({ id, kind }) => id === address && kind === 'gone');
  const unavailable = [...(uploads.data ?? []).map(uploadText), ...datasetsOf(recipe).filter(isGone)];

  return (
    <Facts
      items={[
        [common.user, row.principal],
        [t.submitted, <Time key="time" value={row.submitted_at} />],
        [t.command, command && <CodeBlock text={command} />, 'line'],
        [t.image, document.image, 'line'],
        [t.environment, document.environment?.file && uploadText(document.environment.file), 'line'],
        [t.inputs, lines(inputsOf(recipe)), 'line'],
        [t.unavailable, lines(unavailable), 'line'],
        [t.outputs, lines(outputs), 'line'],
        [t.parameters, lines(parameters)],
        [t.metrics, lines(metrics)],
        [t.commit, row.git_commit && <code title={row.git_commit}>{commitText(row.git_commit)}</code>],
      ]}
    />
  );
}

function DatasetFacts({ dataset }: { dataset: Dataset }): ReactNode {
  return (
    <Facts
      items={[
        [common.user, dataset.created_by],
        [common.created, <Time key="time" value={dataset.created_at} />],
        [t.size, bytes(dataset.size_bytes)],
      ]}
    />
  );
}

export function Details({ vertex, graph }: { vertex: Vertex; graph: Graph }): ReactNode {
  const link =
    (vertex.kind === 'task' && <Link to={taskPath(vertex.id)}>{t.openTask}</Link>) ||
    (vertex.kind === 'dataset' && <Link to={versionPath(vertex.dataset)}>{t.openDataset}</Link>);

  return (
    <Panel title={titleOf(vertex)} description={kindOf(vertex)} actions={link}>
      {vertex.kind === 'task' && <RecipeFacts recipe={vertex.recipe} graph={graph} />}
      {vertex.kind === 'dataset' && <DatasetFacts dataset={vertex.dataset} />}
      {vertex.kind === 'service' && (
        <Facts items={[[common.created, <Time key="time" value={vertex.service.created_at} />]]} />
      )}
      {vertex.kind === 'gone' && <p className="muted">{t.gone}</p>}
    </Panel>
  );
}
