/** The form's fields for a task's Python environment. */

import { DeleteOutlined, UploadOutlined } from '@ant-design/icons';
import { Button, Input } from 'antd';
import type { ReactNode } from 'react';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { Panel } from '@/ui/Page';
import { Field, ListField, Problems, TextField, useEditor } from './fields';
import { ENVIRONMENT_FOLDER, withoutEnvironmentFiles, type Uploads } from './useUploads';

const t = texts({
  title: ['Python environment', 'Python 环境'],
  about: [
    'It is built once, without chips, and reused until its files change.',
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

export function Environment({ uploads }: { uploads: Uploads }): ReactNode {
  const { draft, edit, set } = useEditor();
  const file = draft.string(['environment', 'file']).replace(ENVIRONMENT_FOLDER, '');
  return (
    <Panel title={t.title} description={t.about}>
      <div className="stack">
        <div className="field" data-field="environment.file">
          {file && (
            <div className="entry">
              <code className="truncate">{file}</code>
              <Button
                type="text"
                icon={<DeleteOutlined aria-hidden />}
                aria-label={`${common.remove} ${file}`}
                onClick={() => edit(withoutEnvironmentFiles)}
              />
            </div>
          )}
          <label className="file-picker">
            <UploadOutlined aria-hidden /> {t.choose}
            <input
              type="file"
              multiple
              title=""
              onChange={({ target }) => {
                edit(withoutEnvironmentFiles);
                uploads.addEnvironment([...(target.files ?? [])]);
                target.value = '';
              }}
            />
          </label>
          <Problems field="environment.file" />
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
      </div>
    </Panel>
  );
}
