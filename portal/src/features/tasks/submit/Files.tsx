/** The form's fields for input files, output files and checkpoints. */

import { CloseOutlined, DeleteOutlined, FolderOutlined, PlusOutlined, UploadOutlined } from '@ant-design/icons';
import { Button, Checkbox, Input } from 'antd';
import { useRef, type ReactNode } from 'react';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { bytes } from '@/ui/format';
import { Meter, Panel } from '@/ui/Page';
import { ErrorAlert } from '@/ui/states';
import { progressText } from '../detail/Transfer';
import { Problems, TextField, useEditor } from './fields';
import { ENVIRONMENT_FOLDER, type Uploads } from './useUploads';

const t = texts({
  inputs: ['Input files', '输入文件'],
  inputsAre: ["Copied into the run's directory.", '将复制到运行目录中。'],
  outputs: ['Output files', '输出文件'],
  outputsAre: [
    'Returned to this region when the program ends. Write a folder as results/.',
    '程序结束后将取回到本区域。文件夹请写作 results/。',
  ],
  choose: ['Choose files, or drop them here', '选择文件，或将文件拖到此处'],
  code: ['Choose the code folder', '选择代码文件夹'],
  data: ['Add a data folder', '添加数据文件夹'],
  folder: ['Folder', '文件夹'],
  workdir: ["Run's directory", '运行目录'],
  ignored: [
    (count: number) => `Left out by ignore rules (${count}):`,
    (count: number) => `已按忽略规则排除 ${count} 项：`,
  ],
  checkpoints: ['Checkpoints', '检查点'],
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

interface EntriesProps {
  list: 'inputs' | 'outputs';
  label: string;
  flag: 'executable' | 'optional';
}

function Entries({ list, label, flag }: EntriesProps): ReactNode {
  const { draft, set } = useEditor();
  return draft.keys([list]).map((index) => {
    const field = `${list}[${index}]`;
    const [path, size] = [draft.string([list, index, 'path']), draft.string([list, index, 'size_bytes'])];
    const remote = draft.string([list, index, list === 'inputs' ? 'from' : 'to']);
    const isCached = list === 'inputs' && /^(data|hf|modelscope):/.test(remote);
    const isFolder = isCached || draft.string([list, index, 'folder']) === 'true';
    if (path.startsWith(ENVIRONMENT_FOLDER)) return null;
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

export function Inputs({ uploads }: { uploads: Uploads }): ReactNode {
  const { draft } = useEditor();
  return (
    <Panel title={t.inputs} description={t.inputsAre}>
      <div className="field">
        {draft.editable && <Entries list="inputs" label={t.inputPath} flag="executable" />}
        {uploads.open.map((upload, index) => (
          <div key={index} className="field">
            <div className="row">
              <span className="truncate">{upload.file.name}</span>
              <span className="spacer" />
              <small className="muted">{progressText(upload.sent, upload.file.size, upload.bytesPerSecond ?? 0)}</small>
              <Button
                type="text"
                icon={<CloseOutlined aria-hidden />}
                aria-label={`${common.cancel} ${upload.file.name}`}
                onClick={() => uploads.dismiss(upload)}
              />
            </div>
            {upload.error ? (
              <ErrorAlert error={upload.error} />
            ) : (
              <Meter share={upload.sent / upload.file.size} label={upload.file.name} />
            )}
          </div>
        ))}
        {uploads.ignored.length > 0 && (
          <small className="muted error-detail">
            {t.ignored(uploads.ignored.length)} {uploads.ignored.slice(0, IGNORED_SHOWN).join(', ')}
            {uploads.ignored.length > IGNORED_SHOWN && ', …'}
          </small>
        )}
        <div className="row">
          <FolderButton label={t.code} onChoose={(files) => uploads.addFolder(files, false)} />
          <FolderButton label={t.data} onChoose={(files) => uploads.addFolder(files, true)} />
        </div>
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
      </div>
    </Panel>
  );
}

export function Checkpoint(): ReactNode {
  return (
    <Panel title={t.checkpoints} description={t.checkpointsAre}>
      <div className="task-fields">
        <TextField field="checkpoint.path" label={t.checkpointPath} placeholder={common.none} />
        <TextField numeric field="checkpoint.every" label={t.every} placeholder="30m" />
      </div>
    </Panel>
  );
}

export function Outputs(): ReactNode {
  const { draft, set } = useEditor();
  return (
    <Panel title={t.outputs} description={t.outputsAre}>
      <div className="field">
        <Entries list="outputs" label={t.outputPath} flag="optional" />
        <Button
          className="add-entry"
          icon={<PlusOutlined aria-hidden />}
          onClick={() => set(`outputs[${draft.keys(['outputs']).length}]`, { path: '' })}
        >
          {t.addOutput}
        </Button>
      </div>
    </Panel>
  );
}
