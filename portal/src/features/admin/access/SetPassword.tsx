import { Form, Input } from 'antd';
import type { ReactNode } from 'react';
import { http, type Schema } from '@/api/client';
import { ApiError } from '@/api/error';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { DialogButton } from '@/ui/Dialog';
import { required } from '@/ui/forms';
import { PasswordFields } from './fields';

const t = texts({
  change: ['Change password', '修改密码'],
  set: ['Set password', '设置密码'],
  ownEffect: ['Your other sessions end. Your API tokens keep working.', '你的其他登录会话将结束，API 令牌不受影响。'],
  effect: ["The user's sessions end. Its API tokens keep working.", '该用户的登录会话将结束，API 令牌不受影响。'],
  current: ['Current password', '当前密码'],
  wrong: ['This is not your current password.', '当前密码不正确。'],
  done: ['The password is set', '密码已设置'],
});

/** Renders nothing if the signed-in user may not set this password. */
export function SetPassword({ user }: { user: Schema['UserView'] }): ReactNode {
  const access = useAccess();
  const own = user.name === access.user;
  const needsCurrent = own && user.has_password;
  if (user.service || !(needsCurrent || access.can('users'))) return null;

  const save = ({ password, current_password }: Schema['SetPassword']): Promise<unknown> =>
    http
      .PUT('/v1/users/{user}/password', { params: { path: { user: user.name } }, body: { password, current_password } })
      .catch((error: unknown) => {
        if (!(needsCurrent && error instanceof ApiError && error.code === 'denied')) throw error;
        throw new ApiError(error.status, {
          ...error.problem,
          field_errors: [{ field: 'current_password', message: t.wrong }],
        });
      });
  const label = needsCurrent ? t.change : t.set;
  return (
    <DialogButton label={label} title={label} description={own ? t.ownEffect : t.effect} done={t.done} onSubmit={save}>
      {needsCurrent && (
        <Form.Item name="current_password" label={t.current} rules={required()}>
          <Input.Password autoComplete="current-password" />
        </Form.Item>
      )}
      <PasswordFields />
    </DialogButton>
  );
}
