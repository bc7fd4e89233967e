/** Links that add a colleague to a project. */

import { Alert, Form, Input, Select } from 'antd';
import type { ReactNode } from 'react';
import { choices } from '@/api/choices';
import { api, body, http, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { CodeBlock } from '@/ui/Copy';
import { Rows } from '@/ui/DataTable';
import { DialogButton } from '@/ui/Dialog';
import { dateTime } from '@/ui/format';
import { Panel } from '@/ui/Page';
import { actionsColumn, IN_ROW } from '@/ui/rowActions';
import { Time } from '@/ui/Time';
import { mayGrant, useRoles } from './delegation';
import { w } from './fields';
import { IN_PROJECTS, roleName } from './permissions';

const t = texts({
  invite: ['Invite a colleague', '邀请同事'],
  create: ['Create link', '生成链接'],
  withAccount: [
    'Whoever opens the link can create an account, or sign in, and join this project.',
    '打开链接的人可以创建账号或登录已有账号，并加入本项目。',
  ],
  withoutAccount: [
    "Whoever opens the link can sign in and join this project. Only an administrator's link can create an account.",
    '打开链接的人登录后即可加入本项目。只有管理员生成的链接才能创建新账号。',
  ],
  note: ['For whom', '受邀人'],
  lifetime: ['Valid for', '有效期'],
  days: [(count: number) => (count === 1 ? '1 day' : `${count} days`), (count: number) => `${count} 天`],
  once: ['Copy the link now. It is not shown again.', '请立即复制链接，关闭后将不再显示。'],
  until: [(time: string) => `It works once, until ${time}.`, (time: string) => `仅可使用一次，有效期至 ${time}。`],
  unused: ['Unused invitations', '未使用的邀请'],
  by: ['Invited by', '邀请人'],
  expires: ['Expires', '到期时间'],
  revoke: ['Revoke this invitation?', '撤销该邀请？'],
  revoked: ['The invitation is revoked', '邀请已撤销'],
});

const DAY_S = 86_400;

function issued({ url, details }: Schema['IssuedProjectInvitation']): ReactNode {
  return (
    <div className="stack dialog">
      <Alert type="warning" showIcon title={t.once} />
      <CodeBlock text={url} />
      <p className="muted">{t.until(dateTime(details.expires_at))}</p>
    </div>
  );
}

export function Invite({ project }: { project: string }): ReactNode {
  const access = useAccess();
  const roles = (useRoles().data ?? [])
    .filter((role) => mayGrant(access, role, project) && role.permissions.some((one) => IN_PROJECTS.includes(one)))
    .map(({ name }) => name);
  return (
    <DialogButton<Schema['NewProjectInvitation'], Schema['IssuedProjectInvitation']>
      label={t.invite}
      title={t.invite}
      project={project}
      confirm={t.create}
      description={access.can('users') ? t.withAccount : t.withoutAccount}
      button={{ type: 'primary', disabled: roles.length === 0 }}
      initialValues={{ role: roles.includes('submitter') ? 'submitter' : roles[0], ttl_s: 7 * DAY_S }}
      onSubmit={(values) => body(http.POST('/v1/project-invitations', { body: { ...values, project } }))}
      result={issued}
    >
      <Form.Item name="note" label={t.note}>
        <Input autoComplete="off" maxLength={256} />
      </Form.Item>
      <div className="fields">
        <Form.Item name="role" label={w.role}>
          <Select options={choices(roles, roleName)} />
        </Form.Item>
        <Form.Item name="ttl_s" label={t.lifetime}>
          <Select options={[1, 7, 30].map((days) => ({ value: days * DAY_S, label: t.days(days) }))} />
        </Form.Item>
      </div>
    </DialogButton>
  );
}

/** Renders nothing if there are none. */
export function Invitations({ project }: { project: string }): ReactNode {
  const query = api.useQuery('get', '/v1/project-invitations', { params: { query: { project, limit: 1000 } } });
  if (!query.data?.items.length) return null;
  return (
    <Panel flush title={t.unused}>
      <Rows<Schema['ProjectInvitation']>
        label={t.unused}
        rows={query.data.items}
        rowKey={({ id }) => id}
        empty={null}
        columns={[
          { title: t.note, wrap: true, cell: ({ note, id }) => note || <code>{id}</code> },
          { title: w.role, cell: ({ role }) => roleName(role) },
          { title: t.by, secondary: true, cell: ({ invited_by }) => invited_by },
          { title: t.expires, secondary: true, cell: ({ expires_at }) => <Time value={expires_at} /> },
          actionsColumn(({ id }) => (
            <DialogButton
              danger
              label={w.revoke}
              title={t.revoke}
              project={project}
              button={IN_ROW}
              done={t.revoked}
              onSubmit={() => http.DELETE('/v1/project-invitations/{id}', { params: { path: { id } } })}
            />
          )),
        ]}
      />
    </Panel>
  );
}
