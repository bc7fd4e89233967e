/** The form's fields for input and output files. */

import { CloseOutlined, DeleteOutlined, PlusOutlined, UploadOutlined } from '@ant-design/icons';
import { Button, Checkbox, Input } from 'antd';
import type { ReactNode } from 'react';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { bytes } from '@/ui/format';
import { Meter, Panel } from '@/ui/Page';
import { ErrorAlert } from '@/ui/states';
import { Problems, useEditor } from './fields';
import type { Uploads } from './useUploads';

const t = texts({
  inputs: ['Input files', '输入文件'],
  inputsAre: ["Copied into the run's directory.", '将复制到运行目录中。'],
  outputs: ['Output files', '输出文件'],
  outputsAre: ['Returned to this region when the program ends.', '程序结束后将取回到本区域。'],
  choose: ['Choose files, or drop them here', '选择文件，或将文件拖到此处'],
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
          <Checkbox
            checked={draft.string([list, index, flag]) === 'true'}
            onChange={(event) => set(`${field}.${flag}`, event.target.checked || undefined)}
          >
            {t[flag]}
          </Checkbox>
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
              <small className="muted">
                {bytes(upload.sent)} / {bytes(upload.file.size)}
              </small>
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
