/** The secrets of one project. A value can be replaced, but never read. */

import { useQuery } from '@tanstack/react-query';
import { Form, Input } from 'antd';
import type { ReactNode } from 'react';
import { body, CREATE_ONLY, http, type Schema } from '@/api/client';
import { CurrentProject, ProjectPanel, type InProject } from '@/features/tasks/ProjectList';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { DataTable } from '@/ui/DataTable';
import { DialogButton } from '@/ui/Dialog';
import { required } from '@/ui/forms';
import { did } from '@/ui/outcomes';
import { actionsColumn, IN_ROW } from '@/ui/rowActions';
import { Notice } from '@/ui/states';
import { Time } from '@/ui/Time';
import { usePaging } from '@/ui/url';
import { w } from './fields';

const t = texts({
  title: ['Secrets', '密钥'],
  add: ['Add secret', '添加密钥'],
  replace: ['Replace', '替换'],
  hidden: ['The value cannot be shown again.', '保存后无法再查看其值。'],
  nameRule: [
    'Use up to 128 letters, digits and _, and do not begin with a digit.',
    '最多 128 个字母、数字或下划线，且不能以数字开头。',
  ],
  value: ['Value', '值'],
  changed: ['Changed', '修改时间'],
  removeEffect: ['This is refused while something needs it.', '仍被使用的密钥无法删除。'],
  none: ['This project has no secrets', '该项目没有密钥'],
  use: [
    'A task lists their names in secrets, and gets them as environment variables.',
    '任务在 secrets 中列出名称后，即可通过环境变量读取。',
  ],
});

function ValueField(): ReactNode {
  return (
    <Form.Item name="value" label={t.value} rules={required()}>
      <Input.TextArea autoComplete="off" spellCheck={false} rows={3} />
    </Form.Item>
  );
}

function SecretList({ project }: InProject): ReactNode {
  const paging = usePaging();
  const headers = { 'X-Project': project };
  const secrets = useQuery({
    queryKey: ['secrets', project, paging.query],
    queryFn: () => body(http.GET('/v1/secrets', { headers, params: { query: paging.query } })),
  });
  const named = (secret: string) => ({ headers, params: { path: { secret } } });
  const set = (secret: string, value: string, header = {}): Promise<Schema['SecretView']> =>
    body(http.PUT('/v1/secrets/{secret}', { headers, params: { path: { secret }, header }, body: { value } }));

  const addButton = (
    <DialogButton
      label={t.add}
      title={t.add}
      description={t.hidden}
      done={({ name }) => did.create(name)}
      onSubmit={({ name, value }: { name: string; value: string }) => set(name, value, CREATE_ONLY)}
    >
      <Form.Item
        name="name"
        label={common.name}
        rules={[{ required: true, pattern: /^[A-Za-z_]\w{0,127}$/, message: t.nameRule }]}
      >
        <Input autoComplete="off" spellCheck={false} />
      </Form.Item>
      <ValueField />
    </DialogButton>
  );
  return (
    <ProjectPanel project={project} permission="secrets" actions={addButton}>
      <DataTable<Schema['SecretView']>
        label={t.title}
        query={secrets}
        paging={paging}
        rowKey={({ name }) => name}
        empty={<Notice title={t.none}>{t.use}</Notice>}
        columns={[
          { title: common.name, cell: ({ name }) => <code>{name}</code> },
          { title: t.changed, cell: ({ updated_at }) => <Time value={updated_at} /> },
          { title: common.user, secondary: true, cell: ({ updated_by }) => updated_by },
          actionsColumn(({ name }) => (
            <>
              <DialogButton
                label={t.replace}
                title={`${t.replace} ${name}`}
                description={t.hidden}
                button={IN_ROW}
                done={did.save(name)}
                onSubmit={({ value }: { value: string }) => set(name, value)}
              >
                <ValueField />
              </DialogButton>
              <DialogButton
                danger
                label={common.remove}
                title={w.remove(name)}
                description={t.removeEffect}
                button={IN_ROW}
                done={did.remove(name)}
                onSubmit={() => http.DELETE('/v1/secrets/{secret}', named(name))}
              />
            </>
          )),
        ]}
      />
    </ProjectPanel>
  );
}

export function Secrets(): ReactNode {
  return <CurrentProject permission="secrets">{(project) => <SecretList project={project} />}</CurrentProject>;
}
