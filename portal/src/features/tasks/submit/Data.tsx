/** The form's fields for what a project already has: datasets, models, volumes and secrets. */

import { DeleteOutlined } from '@ant-design/icons';
import { useQuery } from '@tanstack/react-query';
import { Button, Input, Select } from 'antd';
import { useState, type ReactNode } from 'react';
import { Link } from 'react-router';
import { http } from '@/api/client';
import { allPages } from '@/api/lists';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { bytes } from '@/ui/format';
import type { InProject } from '../ProjectList';
import { Field, ListField, Problems, useEditor } from './fields';

const t = texts({
  about: [
    "Datasets and models are read in place from the region's cache, as folders in the run's directory.",
    '数据集和模型直接从所在区域的缓存读取，在运行目录中显示为文件夹。',
  ],
  manage: ['Upload a dataset', '上传数据集'],
  dataset: ['Add a dataset', '添加数据集'],
  model: ['Add a model', '添加模型'],
  modelHint: [
    'OWNER/NAME on Hugging Face, modelscope://OWNER/NAME, or the output of a task as task:NAME/FOLDER/.',
    'Hugging Face 上的 所有者/名称、modelscope://所有者/名称，或任务的输出 task:任务名/文件夹/。',
  ],
  add: ['Add', '添加'],
  volume: ['Add a volume', '添加存储卷'],
  volumeHint: ['The work then runs where the volume is.', '添加后将在存储卷所在位置运行。'],
  volumePath: [(name: string) => `Path of volume ${name}`, (name: string) => `存储卷 ${name} 的路径`],
  secrets: ['Secrets', '密钥'],
  secretsHint: ['Each is passed as a variable of its name.', '每个密钥将作为同名环境变量传入。'],
});

/** The datasets in which the node keeps built environments. */
const BUILT_ENVIRONMENT = /^env-[0-9a-f]{20}-/;

function useStored({ project }: InProject) {
  const { can } = useAccess();
  const headers = { 'X-Project': project };
  const enabled = can('view', project);

  const datasets = useQuery({
    queryKey: ['all', '/v1/datasets', project],
    queryFn: () => allPages((query) => http.GET('/v1/datasets', { headers, params: { query } })),
    enabled,
  });
  const volumes = useQuery({
    queryKey: ['all', '/v1/volumes', project],
    queryFn: () => allPages((query) => http.GET('/v1/volumes', { headers, params: { query } })),
    enabled,
  });
  return {
    datasets: datasets.data ?? [],
    volumes: volumes.data ?? [],
    reloadDatasets: datasets.refetch,
  };
}

/** Also reads the address of a model's page on Hugging Face. */
function modelSource(typed: string): string {
  const reference = typed.trim().replace(/^https:\/\/huggingface\.co\//, '');
  return /^(task:|\w+:\/\/)/.test(reference) ? reference : `hf://${reference}`;
}

/** The source's last name, without a revision. The form shows it, because the script must name that folder. */
function modelFolder(source: string): string | undefined {
  return /\/([^/]+)\/?$/.exec(source.replace(/@.*/, ''))?.[1];
}

function Volumes(): ReactNode {
  const { draft, set } = useEditor();
  return draft.keys(['volumes']).map((index) => {
    const field = `volumes[${index}]`;
    const name = draft.string(['volumes', index, 'name']);
    return (
      <div key={index} data-field={field}>
        <div className="entry">
          <Input
            className="code-input"
            aria-label={t.volumePath(name)}
            prefix={<span className="muted">{name} →</span>}
            spellCheck={false}
            value={draft.string(['volumes', index, 'path'])}
            onChange={(event) => set(`${field}.path`, event.target.value)}
          />
          <Button
            type="text"
            icon={<DeleteOutlined aria-hidden />}
            aria-label={`${common.remove} ${name}`}
            onClick={() => set(field, undefined)}
          />
        </div>
        <Problems field={field} />
      </div>
    );
  });
}

export function Data({ project }: InProject): ReactNode {
  const { draft, set } = useEditor();
  const { datasets, volumes, reloadDatasets } = useStored({ project });
  const [model, setModel] = useState('');

  const append = (list: string, entry: object): void => set(`${list}[${draft.keys([list]).length}]`, entry);
  const addModel = (): void => {
    const from = modelSource(model);
    if (model.trim()) append('inputs', { from, path: modelFolder(from) });
    setModel('');
  };
  const upload = (
    <Link to={`/tasks/datasets?project=${encodeURIComponent(project)}`} target="_blank">
      {t.manage}
    </Link>
  );

  return (
    <>
      <small className="muted">
        {t.about} {upload}
      </small>
      <div className="task-fields halves">
        <Field field="dataset" label={t.dataset}>
          {(control) => (
            <Select<string | null>
              {...control}
              showSearch
              value={null}
              options={datasets
                .filter(({ name }) => !BUILT_ENVIRONMENT.test(name))
                .map(({ name, size_bytes }) => ({
                  value: name,
                  label: `${name} · ${bytes(size_bytes)}`,
                }))}
              // The upload has a window of its own.
              onOpenChange={(open) => open && void reloadDatasets()}
              onChange={(name) => append('inputs', { from: `data:${name}`, path: name })}
            />
          )}
        </Field>
        <Field field="model" label={t.model} hint={t.modelHint}>
          {(control) => (
            <div className="entry">
              <Input
                {...control}
                autoComplete="off"
                spellCheck={false}
                value={model}
                onChange={(event) => setModel(event.target.value)}
                onPressEnter={addModel}
              />
              <Button disabled={!model.trim()} onClick={addModel}>
                {t.add}
              </Button>
            </div>
          )}
        </Field>
        <Field field="volume" label={t.volume} hint={t.volumeHint}>
          {(control) => (
            <Select<string | null>
              {...control}
              showSearch
              value={null}
              options={volumes.map(({ name, region }) => ({ value: name, label: `${name} · ${region}` }))}
              onChange={(name) => append('volumes', { name, path: name })}
            />
          )}
        </Field>
      </div>
      <Volumes />
    </>
  );
}

export function Secrets({ project }: InProject): ReactNode {
  const headers = { 'X-Project': project };
  const secrets = useQuery({
    queryKey: ['all', '/v1/secrets', project],
    queryFn: () => allPages((query) => http.GET('/v1/secrets', { headers, params: { query } })),
    enabled: useAccess().can('secrets', project),
  });
  const names = secrets.data?.map(({ name }) => name) ?? [];
  return <ListField field="secrets" label={t.secrets} hint={t.secretsHint} placeholder={common.none} options={names} />;
}
