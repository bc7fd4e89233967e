/** Uploads a folder as a new version of a dataset. */

import { FolderOutlined } from '@ant-design/icons';
import { useQuery } from '@tanstack/react-query';
import { Alert, Checkbox, Form, Input, Select } from 'antd';
import { useEffect, useRef, useState, type ReactNode } from 'react';
import { body, http, type Schema } from '@/api/client';
import { allPages } from '@/api/lists';
import { uploadArtifact } from '@/api/upload';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { DialogButton } from '@/ui/Dialog';
import { bytes, number } from '@/ui/format';
import { required } from '@/ui/forms';
import { Meter } from '@/ui/Page';
import { useMembers } from '../choices';
import type { InProject } from '../ProjectList';
import { packDataset, type LeftOut } from '../submit/folder';
import { Withheld } from '../submit/Withheld';
import { CopyQuote, OneCopy } from './Copies';

/** More than the headers of a file and of its folders take in the archive. */
const ENTRY_BYTES = 4096;

const t = texts({
  upload: ['Upload dataset', '上传数据集'],
  effect: [
    'The folder becomes a new version of the dataset. Keep this window open until it is sent. For hundreds of gigabytes, use causeway data put, which continues after an interruption.',
    '该文件夹将成为数据集的一个新版本。上传完成前请勿关闭此窗口。数百 GB 的数据请使用 causeway data put，中断后可以续传。',
  ],
  exists: [
    (name: string, user: string) =>
      `${name} exists already, last uploaded by ${user}. Tasks that are submitted with data:${name} will read this folder instead.`,
    (name: string, user: string) =>
      `${name} 已存在，最近由 ${user} 上传。此后以 data:${name} 提交的任务将改为读取此文件夹。`,
  ],
  folder: ['Folder', '文件夹'],
  choose: ['Choose a folder', '选择文件夹'],
  chosen: [
    (name: string, files: string, size: string) => `${name}: ${files} files, ${size}`,
    (name: string, files: string, size: string) => `${name}：${files} 个文件，${size}`,
  ],
  residency: ['Keep it in', '数据驻留范围'],
  residencyHint: [
    'Everything that is computed from it stays there too. Empty: as its previous version, or anywhere.',
    '由其计算得到的数据也将留在该范围内。留空表示沿用上一版本，或不作限制。',
  ],
  single: ['Keep only one copy', '只保留一个副本'],
  done: [(reference: string) => `Stored as ${reference}.`, (reference: string) => `已保存为 ${reference}。`],
  ignored: ['Left out:', '已排除：'],
});

interface Values {
  name: string;
  files: File[];
  residency?: string[];
  single?: boolean;
}

interface Stored extends LeftOut {
  reference: string;
  oneCopy?: Schema['OneCopyView'] | null;
}

function folderName(files: File[]): string {
  return files[0]?.webkitRelativePath.split('/')[0] ?? '';
}

function FolderPicker(props: { id?: string; value?: File[]; onChange?: (files: File[]) => void }): ReactNode {
  const { id, value, onChange } = props;
  const size = value?.reduce((sum, file) => sum + file.size, 0);
  return (
    <span className="file-picker">
      <FolderOutlined aria-hidden />
      <span>{value ? t.chosen(folderName(value), number(value.length), bytes(size)) : t.choose}</span>
      <input
        id={id}
        type="file"
        title=""
        {...{ webkitdirectory: '' }}
        onChange={({ target }) => target.files?.length && onChange?.([...target.files])}
      />
    </span>
  );
}

function settingsOf({ residency, single }: Partial<Values>): Schema['NewDataset'] {
  return { residency: residency?.length ? residency : undefined, copies: single ? 1 : undefined };
}

function UploadQuote({ project }: InProject): ReactNode {
  const name = Form.useWatch<string | undefined>('name')?.trim() ?? '';
  const files = Form.useWatch<File[] | undefined>('files');
  const residency = Form.useWatch<string[] | undefined>('residency');
  const single = Form.useWatch<boolean | undefined>('single');

  const size_bytes = files?.reduce((sum, file) => sum + file.size + ENTRY_BYTES, ENTRY_BYTES);
  const request = {
    headers: { 'X-Project': project },
    params: { path: { dataset: name } },
    body: { size_bytes, ...settingsOf({ residency }) },
  };
  const enabled = Boolean(name && files && !single);
  const query = useQuery({
    queryKey: ['dataset-upload-quote', project, name, request.body],
    queryFn: () => body(http.POST('/v1/datasets/{dataset}/versions:estimate', request)),
    enabled,
  });
  return enabled && <CopyQuote query={query} />;
}

/** Warns that the name is taken, because a new version changes what colleagues' tasks read. */
function NameInUse({ project }: InProject): ReactNode {
  const name = Form.useWatch<string | undefined>('name')?.trim();
  const { data } = useQuery({
    queryKey: ['all', '/v1/datasets', project],
    queryFn: () =>
      allPages((query) => http.GET('/v1/datasets', { headers: { 'X-Project': project }, params: { query } })),
  });

  const existing = data?.find((dataset) => dataset.name === name);
  return (
    existing && (
      <Form.Item>
        <Alert showIcon type="warning" title={t.exists(existing.name, existing.created_by)} />
      </Form.Item>
    )
  );
}

/** `onClose` runs when the dialog closes. */
function Fields(props: InProject & { share?: number; onClose: { current?: () => void } }): ReactNode {
  const { project, share, onClose } = props;
  useEffect(() => () => onClose.current?.(), [onClose]);
  const countries = [...new Set(useMembers().data?.map((member) => member.country))].sort();
  return (
    <>
      <Form.Item name="name" label={common.name} rules={required()}>
        <Input autoComplete="off" spellCheck={false} />
      </Form.Item>
      <NameInUse project={project} />
      <Form.Item name="files" label={t.folder} rules={required()}>
        <FolderPicker />
      </Form.Item>
      <Form.Item name="residency" label={t.residency} extra={t.residencyHint}>
        <Select mode="tags" options={countries.map((value) => ({ value }))} />
      </Form.Item>
      <Form.Item name="single" valuePropName="checked">
        <Checkbox>{t.single}</Checkbox>
      </Form.Item>
      <UploadQuote project={project} />
      {share !== undefined && <Meter share={share} label={t.upload} />}
    </>
  );
}

function outcome({ reference, ignored, credentials, oneCopy }: Stored): ReactNode {
  return (
    <div className="stack dialog">
      <div>{t.done(reference)}</div>
      <OneCopy why={oneCopy} />
      {ignored.length > 0 && (
        <small className="muted error-detail">
          {t.ignored} {ignored.join(', ')}
        </small>
      )}
      <Withheld credentials={credentials} />
    </div>
  );
}

export function UploadDataset({ project }: InProject): ReactNode {
  const [share, setShare] = useState<number>();
  const abort = useRef<() => void>(undefined);

  const upload = async ({ name, files, ...settings }: Values): Promise<Stored> => {
    const stop = new AbortController();
    abort.current = () => stop.abort();

    // The region must be allowed to store the files before it gets them.
    const headers = { 'X-Project': project };
    const path = { dataset: name.trim() };
    await http.PUT('/v1/datasets/{dataset}', {
      headers,
      params: { path, query: { dry_run: true } },
      body: settingsOf(settings),
    });

    const { archive, count, ignored, credentials } = await packDataset(files);
    const sending = uploadArtifact(archive, project, stop.signal, (sent) => setShare(sent / archive.size));
    const { digest, size_bytes } = await sending.finally(() => setShare(undefined));

    const { data } = await http.PUT('/v1/datasets/{dataset}', {
      headers,
      params: { path },
      body: { digest, size_bytes, files: count, ...settingsOf(settings) },
    });
    return { reference: data?.reference ?? name, ignored, credentials, oneCopy: data?.one_copy };
  };

  return (
    <DialogButton label={t.upload} title={t.upload} description={t.effect} onSubmit={upload} result={outcome}>
      <Fields project={project} share={share} onClose={abort} />
    </DialogButton>
  );
}
