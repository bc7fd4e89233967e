/** The form's fields for input files, output files and checkpoints. */

import { CloseOutlined, DeleteOutlined, FolderOutlined, PlusOutlined, UploadOutlined } from '@ant-design/icons';
import { Alert, Button, Checkbox, Input } from 'antd';
import { useId, useRef, type ReactNode } from 'react';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { bytes } from '@/ui/format';
import { Meter, Panel } from '@/ui/Page';
import { ErrorAlert } from '@/ui/states';
import { ENVIRONMENT_FOLDER } from '../document';
import { progressText } from '../detail/Transfer';
import type { Draft, Path } from './draft';
import { Problems, TextField, useEditor } from './fields';
import type { Part } from './useStoredDraft';
import type { Uploads } from './useUploads';
import { Withheld } from './Withheld';

const t = texts({
  inputs: ['Input files', '输入文件'],
  inputsAre: ["Copied into the run's directory.", '将复制到运行目录中。'],
  codeTitle: ['Code', '代码'],
  codeIs: [
    "The folder becomes the run's directory, and the packages that it lists are installed.",
    '该文件夹将作为运行目录，并自动安装其中列出的依赖。',
  ],
  uploaded: ['Uploaded folder', '已上传的文件夹'],
  outputs: ['Results to keep', '要保留的结果'],
  outputsAre: [
    'Files that you can download when the program ends. Write a folder as results/.',
    '程序结束后可以下载的文件。文件夹请写作 results/。',
  ],
  oldCheckpoint: [
    (path: string) =>
      `Your code folder has files in ${path}, so the program may continue from them. To start afresh, list that folder in .causewayignore and choose the code again.`,
    (path: string) =>
      `代码文件夹的 ${path} 中已有文件，程序可能从这些文件继续运行。如需从头开始，请将该文件夹写入 .causewayignore，再重新选择代码。`,
  ],
  choose: ['Choose files, or drop them here', '选择文件，或将文件拖到此处'],
  code: ['Choose the code folder', '选择代码文件夹'],
  data: ['Add a data folder', '添加数据文件夹'],
  folder: ['Folder', '文件夹'],
  interrupted: ['The upload ended when the page was left.', '离开页面时上传已中断。'],
  workdir: ["Run's directory", '运行目录'],
  ignored: [
    (count: number) => `Left out by ignore rules (${count}):`,
    (count: number) => `已按忽略规则排除 ${count} 项：`,
  ],
  checkpointsAre: [
    'The folder in which the program saves its progress. It is copied regularly, and put back before the task runs again.',
    '程序保存进度的文件夹。系统会定期复制，并在任务再次运行前恢复。',
  ],
  checkpointPath: ['Checkpoint folder', '检查点文件夹'],
  every: ['Copy every', '复制间隔'],
  inputPath: ['Path of the input', '输入文件路径'],
  outputPath: ['Path of the output', '输出文件路径'],
  from: ['From', '来源：'],
  to: ['To', '上传至：'],
  executable: ['Executable', '可执行'],
  optional: ['Optional', '可选'],
  addOutput: ['Add output', '添加输出文件'],
});

/** Whether an input is the uploaded code folder. The CLI sends a second such input, with the times of the files. */
function isCode(value: (key: string) => string): boolean {
  return value('path') === '.' && value('folder') === 'true' && value('digest') !== '';
}

function inputsWhere(draft: Draft, matches: (value: (key: string) => string) => boolean): Path {
  return draft.keys(['inputs']).filter((index) => matches((key) => draft.string(['inputs', index, key])));
}

/** The indexes of the inputs that are neither the code nor the environment's. */
export function otherInputs(draft: Draft): Path {
  return inputsWhere(draft, (value) => !isCode(value) && !value('path').startsWith(ENVIRONMENT_FOLDER));
}

interface EntriesProps {
  list: 'inputs' | 'outputs';
  label: string;
  flag: 'executable' | 'optional';
}

function Entries({ list, label, flag }: EntriesProps): ReactNode {
  const { draft, set } = useEditor();
  return (list === 'inputs' ? otherInputs(draft) : draft.keys([list])).map((index) => {
    const field = `${list}[${index}]`;
    const [path, size] = [draft.string([list, index, 'path']), draft.string([list, index, 'size_bytes'])];
    const remote = draft.string([list, index, list === 'inputs' ? 'from' : 'to']);
    const isCached = list === 'inputs' && /^(data|hf|modelscope):/.test(remote);
    const isFolder =
      isCached || (list === 'inputs' && remote.endsWith('/')) || draft.string([list, index, 'folder']) === 'true';
    return (
      <div key={index} data-field={field}>
        <div className="entry">
          <Input
            className="code-input"
            aria-label={label}
            placeholder={label}
            spellCheck={false}
            suffix={<small className="muted wide-only">{size && bytes(Number(size))}</small>}
            value={path}
            onChange={(event) => set(`${field}.path`, event.target.value || (remote ? undefined : ''))}
          />
          {isFolder ? (
            <small className="muted">{path === '.' ? t.workdir : t.folder}</small>
          ) : (
            <Checkbox
              checked={draft.string([list, index, flag]) === 'true'}
              onChange={(event) => set(`${field}.${flag}`, event.target.checked || undefined)}
            >
              {t[flag]}
            </Checkbox>
          )}
          <Button
            type="text"
            icon={<DeleteOutlined aria-hidden />}
            aria-label={`${common.remove} ${path || remote}`}
            onClick={() => set(field, undefined)}
          />
        </div>
        {remote && (
          <small className="muted truncate" title={remote}>
            {list === 'inputs' ? t.from : t.to} {remote}
          </small>
        )}
        <Problems field={field} />
      </div>
    );
  });
}

const IGNORED_SHOWN = 12;

function FolderButton({ label, onChoose }: { label: string; onChoose: (files: File[]) => void }): ReactNode {
  const { draft } = useEditor();
  const picker = useRef<HTMLInputElement>(null);
  return (
    <>
      <Button icon={<FolderOutlined aria-hidden />} disabled={!draft.editable} onClick={() => picker.current?.click()}>
        {label}
      </Button>
      <input
        ref={picker}
        type="file"
        hidden
        {...{ webkitdirectory: '' }}
        onChange={({ target }) => {
          onChoose([...(target.files ?? [])]);
          target.value = '';
        }}
      />
    </>
  );
}

/** The uploads in flight, and what was left out of the last folder. */
function Progress({ uploads, part }: { uploads: Uploads; part: Part }): ReactNode {
  const open = uploads.open.filter((upload) => upload.part === part);
  const { ignored = [], credentials = [] } = uploads.leftOut[part] ?? {};
  return (
    <>
      {open.map(({ transfer, ...upload }) => (
        <div key={upload.id} className="field">
          <div className="row">
            <span className="truncate">{upload.name}</span>
            <span className="spacer" />
            <small className="muted">
              {transfer && progressText(transfer.sent, transfer.size, transfer.bytesPerSecond ?? 0)}
            </small>
            <Button
              type="text"
              icon={<CloseOutlined aria-hidden />}
              aria-label={`${common.cancel} ${upload.name}`}
              onClick={() => uploads.dismiss(upload)}
            />
          </div>
          {!transfer && <Alert showIcon type="error" title={t.interrupted} />}
          <ErrorAlert error={transfer?.error} />
          {transfer && !transfer.error && <Meter share={transfer.sent / transfer.size} label={upload.name} />}
        </div>
      ))}
      {ignored.length > 0 && (
        <small className="muted error-detail">
          {t.ignored(ignored.length)} {ignored.slice(0, IGNORED_SHOWN).join(', ')}
          {ignored.length > IGNORED_SHOWN && ', …'}
        </small>
      )}
      <Withheld credentials={credentials} />
    </>
  );
}

/** What is known of the code folder, unless the document now has another one. */
function codeIn(draft: Draft, { code }: Uploads): Uploads['code'] {
  return code && draft.text.includes(code.digest) ? code : undefined;
}

/** `children` describe the folder's environment. */
export function CodeFolder({ uploads, children }: { uploads: Uploads; children?: ReactNode }): ReactNode {
  const id = useId();
  const { draft, edit } = useEditor();
  const [index] = inputsWhere(draft, isCode);
  const name = codeIn(draft, uploads)?.name ?? t.uploaded;
  return (
    <div className="field" data-field="workdir" role="group" aria-labelledby={id}>
      <label id={id}>{t.codeTitle}</label>
      <div className="row">
        <FolderButton label={t.code} onChoose={uploads.addCode} />
        {index !== undefined && (
          <div className="entry">
            <span className="truncate">{name}</span>
            <small className="muted">{bytes(Number(draft.string(['inputs', index, 'size_bytes'])))}</small>
            <Button
              type="text"
              icon={<DeleteOutlined aria-hidden />}
              aria-label={`${common.remove} ${name}`}
              onClick={() => edit((before) => before.without('inputs', isCode))}
            />
          </div>
        )}
      </div>
      {index === undefined && <small className="muted">{t.codeIs}</small>}
      {children}
      <Progress uploads={uploads} part="code" />
      <Problems field="workdir" />
    </div>
  );
}

export function Inputs({ uploads }: { uploads: Uploads }): ReactNode {
  const { draft } = useEditor();
  return (
    <div className="field">
      {draft.editable && <Entries list="inputs" label={t.inputPath} flag="executable" />}
      <Progress uploads={uploads} part="data" />
      <label className="file-picker">
        <UploadOutlined aria-hidden /> {t.choose}
        <input
          type="file"
          multiple
          title=""
          disabled={!draft.editable}
          onChange={({ target }) => {
            uploads.add([...(target.files ?? [])]);
            target.value = '';
          }}
        />
      </label>
      <div className="row">
        <FolderButton label={t.data} onChoose={uploads.addData} />
      </div>
    </div>
  );
}

/** The uploads that go with a document in YAML. */
export function AllInputs({ uploads }: { uploads: Uploads }): ReactNode {
  return (
    <Panel title={t.inputs} description={t.inputsAre}>
      <div className="stack">
        <CodeFolder uploads={uploads} />
        <Inputs uploads={uploads} />
      </div>
    </Panel>
  );
}

export function Checkpoint({ uploads }: { uploads: Uploads }): ReactNode {
  const { draft } = useEditor();
  const folder = `${draft.string(['checkpoint', 'path']).replace(/^\.\/|\/$/g, '')}/`;
  const isOld = (path: string): boolean => path.startsWith(folder);
  return (
    <>
      <small className="muted">{t.checkpointsAre}</small>
      <div className="task-fields">
        <TextField field="checkpoint.path" label={t.checkpointPath} placeholder={common.none} />
        <TextField numeric field="checkpoint.every" label={t.every} placeholder="30m" />
      </div>
      {codeIn(draft, uploads)?.folders.some(isOld) && <Alert showIcon type="warning" title={t.oldCheckpoint(folder)} />}
    </>
  );
}

export function Outputs(): ReactNode {
  const id = useId();
  const { draft, set } = useEditor();
  return (
    <div className="field" role="group" aria-labelledby={id}>
      <label id={id}>{t.outputs}</label>
      <Entries list="outputs" label={t.outputPath} flag="optional" />
      <Button
        className="add-entry"
        icon={<PlusOutlined aria-hidden />}
        onClick={() => set(`outputs[${draft.keys(['outputs']).length}]`, { path: '' })}
      >
        {t.addOutput}
      </Button>
      <small className="muted">{t.outputsAre}</small>
    </div>
  );
}
