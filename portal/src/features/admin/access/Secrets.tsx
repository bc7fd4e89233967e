/** The secrets of one project. A value can be replaced, but never read. */

import { useQuery } from '@tanstack/react-query';
import { Form, Input, Select } from 'antd';
import type { ReactNode } from 'react';
import { body, http, type Schema } from '@/api/client';
import { useProjects } from '@/features/tasks/choices';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { DataTable } from '@/ui/DataTable';
import { DialogButton } from '@/ui/Dialog';
import { Panel } from '@/ui/Page';
import { actionsColumn, IN_ROW } from '@/ui/rowActions';
import { Loaded, NoPermission, Notice } from '@/ui/states';
import { Time } from '@/ui/Time';
import { usePaging, useQueryParams } from '@/ui/url';
import { w } from './fields';

const t = texts({
  title: ['Secrets', '密钥'],
  set: ['Set secret', '设置密钥'],
  setEffect: [
    'It replaces a secret of the same name. The value cannot be shown again.',
    '同名密钥将被替换。保存后无法再查看其值。',
  ],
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

function SecretList({ projects, project }: { projects: string[]; project: string }): ReactNode {
  const [, change] = useQueryParams();
  const paging = usePaging();
  const headers = { 'X-Project': project };
  const secrets = useQuery({
    queryKey: ['secrets', project, paging.query],
    queryFn: () => body(http.GET('/v1/secrets', { headers, params: { query: paging.query } })),
  });
  const named = (secret: string) => ({ headers, params: { path: { secret } } });
  return (
    <Panel flush>
      <div className="toolbar">
        <Select
          showSearch
          aria-label={common.project}
          popupMatchSelectWidth={false}
          value={project}
          options={projects.map((value) => ({ value }))}
          onChange={(value) => change({ project: value })}
        />
        <span className="spacer" />
        <DialogButton<{ name: string; value: string }, unknown>
          label={t.set}
          title={t.set}
          description={t.setEffect}
          onSubmit={({ name, value }) => http.PUT('/v1/secrets/{secret}', { ...named(name), body: { value } })}
        >
          <Form.Item
            name="name"
            label={common.name}
            rules={[{ required: true, pattern: /^[A-Za-z_]\w{0,127}$/, message: t.nameRule }]}
          >
            <Input autoComplete="off" spellCheck={false} />
          </Form.Item>
          <Form.Item name="value" label={t.value} rules={[{ required: true }]}>
            <Input.TextArea autoComplete="off" spellCheck={false} rows={3} />
          </Form.Item>
        </DialogButton>
      </div>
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
            <DialogButton
              danger
              label={common.remove}
              title={w.remove(name)}
              description={t.removeEffect}
              button={IN_ROW}
              onSubmit={() => http.DELETE('/v1/secrets/{secret}', named(name))}
            />
          )),
        ]}
      />
    </Panel>
  );
}

export function Secrets(): ReactNode {
  const [params] = useQueryParams();
  return (
    <Loaded query={useProjects('secrets')}>
      {(projects) => {
        const project = [params.project, 'default', projects[0]].find((name) => name && projects.includes(name));
        return project ? <SecretList projects={projects} project={project} /> : <NoPermission />;
      }}
    </Loaded>
  );
}
