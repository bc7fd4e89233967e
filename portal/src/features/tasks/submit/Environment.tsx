/** The form's fields for a task's image and Python environment. */

import { DeleteOutlined, UploadOutlined } from '@ant-design/icons';
import { Button, Input } from 'antd';
import type { ReactNode } from 'react';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { Field, ListField, Problems, TextField, useEditor } from './fields';
import { environmentFile, withoutEnvironmentFiles, type Uploads } from './useUploads';

const t = texts({
  container: ['Container image', '容器镜像'],
  optional: ['Optional', '可选'],
  installs: ['Installs the packages of', '将安装依赖：'],
  about: [
    'The Python environment is built once, without chips, and reused until its files change.',
    '环境只构建一次，构建时不占用加速卡；文件不变则一直复用。',
  ],
  choose: [
    'Choose requirements.txt, environment.yml, or pyproject.toml with uv.lock',
    '选择 requirements.txt、environment.yml，或 pyproject.toml 及 uv.lock',
  ],
  packages: ['Packages', '软件包'],
  python: ['Python version', 'Python 版本'],
  image: ['That of the image', '与镜像一致'],
  setup: ['Set-up commands', '安装命令'],
});

/** Renders nothing for a task whose packages come from no file. */
export function EnvironmentFile(): ReactNode {
  const { draft, edit } = useEditor();
  const file = environmentFile(draft);
  if (!file) return null;
  return (
    <div data-field="environment.file">
      <div className="entry">
        <span>
          {t.installs} <code>{file}</code>
        </span>
        <Button
          type="text"
          icon={<DeleteOutlined aria-hidden />}
          aria-label={`${common.remove} ${file}`}
          onClick={() => edit(withoutEnvironmentFiles)}
        />
      </div>
      <Problems field="environment.file" />
    </div>
  );
}

export function Environment({ uploads }: { uploads: Uploads }): ReactNode {
  const { draft, edit, set } = useEditor();
  return (
    <>
      <TextField field="image" label={t.container} placeholder={t.optional} />
      <div className="field">
        <label className="file-picker">
          <UploadOutlined aria-hidden /> {environmentFile(draft) || t.choose}
          <input
            type="file"
            multiple
            title=""
            aria-label={t.choose}
            onChange={({ target }) => {
              edit(withoutEnvironmentFiles);
              uploads.addEnvironment([...(target.files ?? [])]);
              target.value = '';
            }}
          />
        </label>
        <small className="muted">{t.about}</small>
      </div>
      <div className="task-fields halves">
        <ListField field="environment.packages" label={t.packages} placeholder={common.none} options={[]} />
        <TextField field="environment.python" label={t.python} placeholder={t.image} />
      </div>
      <Field field="environment.setup" label={t.setup}>
        {(control) => (
          <Input.TextArea
            {...control}
            className="code-input grows"
            spellCheck={false}
            rows={1}
            value={draft.string(['environment', 'setup'])}
            onChange={(event) => set('environment.setup', event.target.value || undefined)}
          />
        )}
      </Field>
    </>
  );
}
