import { Alert, Form, Input, Select } from 'antd';
import type { ReactNode } from 'react';
import { choices, useProjectNames, useUserNames } from '@/api/choices';
import { body, http, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { CodeBlock } from '@/ui/Copy';
import { DialogButton } from '@/ui/Dialog';
import { dateTime } from '@/ui/format';
import { required } from '@/ui/forms';
import { w } from './fields';
import { permissionName, PERMISSIONS } from './permissions';

const t = texts({
  create: ['Create token', '创建令牌'],
  about: [
    "A token has its user's current permissions, unless you limit them here.",
    '令牌默认拥有其用户当前的全部权限，可在此加以限制。',
  ],
  purpose: ['What it is for', '用途'],
  lifetime: ['Valid for', '有效期'],
  days: [(count: number) => (count === 1 ? '1 day' : `${count} days`), (count: number) => `${count} 天`],
  once: ['Copy the token now. It is not shown again.', '请立即复制令牌，关闭后将不再显示。'],
  use: [
    (time: string) => `Set it as CAUSEWAY_TOKEN for the CLI, or send it as a bearer token. It expires at ${time}.`,
    (time: string) => `可将其设为命令行的 CAUSEWAY_TOKEN，或作为 Bearer 令牌发送。有效期至 ${time}。`,
  ],
});

const DAY_S = 86_400;
const LIFETIMES_DAYS = [1, 7, 30, 90, 365, 3650];

function issued({ token, expires_at }: Schema['IssuedToken']): ReactNode {
  return (
    <div className="stack dialog">
      <Alert type="warning" showIcon title={t.once} />
      <CodeBlock text={token} />
      <p className="muted">{t.use(dateTime(expires_at))}</p>
    </div>
  );
}

/** Without `user`, the dialog asks for one. */
export function CreateToken({ user }: { user?: string }): ReactNode {
  const { canAnywhere } = useAccess();
  const [users, projects] = [useUserNames(), useProjectNames()];
  const create = ({ permissions, ...token }: Schema['NewToken']): Promise<Schema['IssuedToken']> =>
    body(
      http.POST('/v1/tokens', { body: { user, ...token, permissions: permissions?.length ? permissions : undefined } }),
    );
  return (
    <DialogButton
      label={t.create}
      title={t.create}
      description={t.about}
      button={{ type: 'primary' }}
      initialValues={{ ttl_s: 90 * DAY_S }}
      onSubmit={create}
      result={issued}
    >
      {!user && (
        <Form.Item name="user" label={common.user} rules={required()}>
          <Select showSearch options={choices(users)} />
        </Form.Item>
      )}
      <Form.Item name="name" label={t.purpose} rules={required()}>
        <Input autoComplete="off" />
      </Form.Item>
      <div className="fields">
        <Form.Item name="ttl_s" label={t.lifetime}>
          <Select options={LIFETIMES_DAYS.map((days) => ({ value: days * DAY_S, label: t.days(days) }))} />
        </Form.Item>
        <Form.Item name="project" label={common.project}>
          <Select allowClear showSearch placeholder={common.all} options={choices(projects)} />
        </Form.Item>
      </div>
      <Form.Item name="permissions" label={w.permissions}>
        <Select
          mode="multiple"
          placeholder={common.all}
          showSearch={{ optionFilterProp: ['label', 'value'] }}
          options={PERMISSIONS.filter((permission) => canAnywhere(permission)).map((value) => ({
            value,
            label: permissionName(value),
          }))}
        />
      </Form.Item>
    </DialogButton>
  );
}
