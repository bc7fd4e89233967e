import { Checkbox, Form } from 'antd';
import type { ReactNode } from 'react';
import { body, http } from '@/api/client';
import { texts } from '@/i18n';
import { DialogButton } from '@/ui/Dialog';
import { bytes } from '@/ui/format';
import { Facts } from '@/ui/Page';

const t = texts({
  label: ['Delete results', '删除结果'],
  title: [(name: string) => `Delete the results of ${name}`, (name: string) => `删除 ${name} 的结果`],
  what: [
    'Its outputs, logs and checkpoints are deleted. This cannot be undone.',
    '该任务的输出、日志和检查点将被删除。此操作无法撤销。',
  ],
  inputs: ['Also its uploaded inputs, without which it cannot run again', '同时删除已上传的输入（之后无法重新运行）'],
  freed: ['Freed', '已释放'],
  shared: ['Still used by other tasks', '仍被其他任务使用'],
  kept: ['Inputs kept', '保留的输入'],
});

interface DeleteResultsProps {
  id: string;
  name: string;
  project?: string | null;
  small?: boolean;
}

export function DeleteResults({ id, name, project, small }: DeleteResultsProps): ReactNode {
  return (
    <DialogButton
      danger
      label={t.label}
      title={t.title(name)}
      project={project}
      description={t.what}
      button={{ size: small ? 'small' : undefined }}
      onSubmit={(query: { inputs?: boolean }) =>
        body(http.DELETE('/v1/tasks/{id}/results', { params: { path: { id }, query } }))
      }
      result={({ freed_bytes, shared_bytes, input_bytes }) => (
        <Facts
          items={[
            [t.freed, bytes(freed_bytes)],
            [t.shared, shared_bytes > 0 && bytes(shared_bytes)],
            [t.kept, input_bytes > 0 && bytes(input_bytes)],
          ]}
        />
      )}
    >
      <Form.Item name="inputs" valuePropName="checked">
        <Checkbox>{t.inputs}</Checkbox>
      </Form.Item>
    </DialogButton>
  );
}
