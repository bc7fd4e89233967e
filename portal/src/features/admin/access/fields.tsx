/** Form fields and words that users, groups, projects and roles share. */

import { Form, Input } from 'antd';
import type { ReactNode } from 'react';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { enumeration } from '@/ui/enumeration';

export const w = texts({
  description: ['Description', '描述'],
  groups: ['Groups', '用户组'],
  permissions: ['Permissions', '权限'],
  revoke: ['Revoke', '撤销'],
  role: ['Role', '角色'],
  users: ['Users', '用户'],
  wholeRegion: ['Whole region', '整个区域'],
  noMatch: ['Nothing matches these filters', '没有符合筛选条件的记录'],
  remove: [(name: string) => `Remove ${name}?`, (name: string) => `删除 ${name}？`],
});

export const userKinds = enumeration({ person: ['Person', '个人'], service: ['Service account', '服务账号'] });
export const userStates = enumeration({ enabled: ['Enabled', '已启用', 'success'], disabled: ['Disabled', '已停用'] });

const t = texts({
  badName: [
    'Use up to 63 lower-case letters, digits, dots, hyphens and underscores, starting with a letter or digit.',
    '最多 63 个字符，可使用小写字母、数字、点、连字符和下划线，须以字母或数字开头。',
  ],
  password: ['New password', '新密码'],
  short: ['Use at least 8 characters.', '至少 8 个字符。'],
  again: ['Repeat the password', '再次输入密码'],
  differs: ['The passwords differ.', '两次输入的密码不一致。'],
});

export function NameField({ label = common.name }: { label?: string }): ReactNode {
  return (
    <Form.Item
      name="name"
      label={label}
      normalize={(text: string) => text.trim()}
      rules={[{ required: true, pattern: /^[a-z0-9][a-z0-9._-]{0,62}$/, message: t.badName }]}
    >
      <Input autoFocus autoComplete="off" autoCapitalize="none" />
    </Form.Item>
  );
}

export function DescriptionField(): ReactNode {
  return (
    <Form.Item name="description" label={w.description}>
      <Input autoComplete="off" />
    </Form.Item>
  );
}

/** The fields `password` and `again`. `optional` explains when they may stay empty. */
export function PasswordFields({ optional }: { optional?: string }): ReactNode {
  const form = Form.useFormInstance();
  const same = (_rule: unknown, again = ''): Promise<void> =>
    again === (form.getFieldValue('password') ?? '') ? Promise.resolve() : Promise.reject(new Error(t.differs));
  return (
    <>
      <Form.Item
        name="password"
        label={t.password}
        extra={optional}
        rules={[{ required: !optional, min: 8, message: t.short }]}
      >
        <Input.Password autoComplete="new-password" />
      </Form.Item>
      <Form.Item
        name="again"
        label={t.again}
        required={!optional}
        dependencies={['password']}
        rules={[{ validator: same }]}
      >
        <Input.Password autoComplete="new-password" />
      </Form.Item>
    </>
  );
}
