import { useQuery } from '@tanstack/react-query';
import { Form, Radio } from 'antd';
import type { ReactNode } from 'react';
import { useNavigate } from 'react-router';
import { http, type Schema } from '@/api/client';
import { allPages } from '@/api/lists';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { Rows } from '@/ui/DataTable';
import { DialogButton } from '@/ui/Dialog';
import { SearchFilter } from '@/ui/filters';
import { Page, Panel } from '@/ui/Page';
import { Loaded, Notice } from '@/ui/states';
import { Time } from '@/ui/Time';
import { useQueryParams } from '@/ui/url';
import { UrlTabs } from '@/ui/UrlTabs';
import { Chips, Described, UserLink } from '../parts';
import { DescriptionField, NameField, PasswordFields, userKinds, userStates, w } from './fields';
import { Groups } from './Groups';
import { Tokens } from './Tokens';

const t = texts({
  title: ['Users and tokens', '用户与令牌'],
  about: ['The accounts of this region. Other regions have their own.', '本区域的账号，各区域分别管理。'],
  tokens: ['API tokens', 'API 令牌'],
  sessions: ['Sessions', '登录会话'],
  search: ['Search users', '搜索用户'],
  add: ['Add user', '添加用户'],
  addEffect: ['A new user can do nothing until it is granted a role.', '新用户在获得角色之前没有任何权限。'],
  kind: ['Kind', '类型'],
  serviceHint: ['A service account has tokens and no password.', '服务账号只使用令牌，没有密码。'],
  passwordHint: ['Without one, the user can only use tokens.', '不设置密码则只能使用令牌。'],
  empty: ['No users yet', '暂无用户'],
  added: ['The user is added', '用户已添加'],
});

interface NewUser {
  name: string;
  kind: string;
  description?: string;
  password?: string;
}

function NewUserFields(): ReactNode {
  const service = Form.useWatch<string>('kind') === 'service';
  return (
    <>
      <NameField />
      <DescriptionField />
      <Form.Item name="kind" label={t.kind} extra={service && t.serviceHint}>
        <Radio.Group optionType="button" options={userKinds.options()} />
      </Form.Item>
      {!service && <PasswordFields optional={t.passwordHint} />}
    </>
  );
}

function AddUser(): ReactNode {
  const navigate = useNavigate();
  const add = async ({ name, kind, description, password }: NewUser): Promise<void> => {
    await http.POST('/v1/users', {
      body: { name, description, service: kind === 'service', password: password || undefined },
    });
    await navigate(`/admin/users/${encodeURIComponent(name)}`);
  };
  return (
    <DialogButton<NewUser, unknown>
      label={t.add}
      title={t.add}
      description={t.addEffect}
      button={{ type: 'primary' }}
      initialValues={{ kind: 'person' }}
      done={t.added}
      onSubmit={add}
    >
      <NewUserFields />
    </DialogButton>
  );
}

function UserList(): ReactNode {
  const { can } = useAccess();
  const [{ q = '' }] = useQueryParams();
  const users = useQuery({
    queryKey: ['all', '/v1/users'],
    queryFn: () => allPages((query) => http.GET('/v1/users', { params: { query } })),
  });
  const matches = ({ name, description, groups }: Schema['UserView']): boolean =>
    [name, description, ...groups].some((text) => text.toLowerCase().includes(q.trim().toLowerCase()));
  return (
    <Panel flush>
      <div className="toolbar">
        <SearchFilter name="q" label={t.search} />
        <span className="spacer" />
        {can('users') && <AddUser />}
      </div>
      <Loaded query={users}>
        {(all) => (
          <Rows
            label={w.users}
            rows={all.filter(matches)}
            rowKey={({ name }) => name}
            empty={<Notice title={q ? w.noMatch : t.empty} />}
            columns={[
              {
                title: common.user,
                wrap: true,
                cell: ({ name, description }) => (
                  <Described note={description}>
                    <UserLink name={name} />
                  </Described>
                ),
              },
              { title: common.state, cell: ({ disabled }) => userStates.status(disabled ? 'disabled' : 'enabled') },
              {
                title: t.kind,
                secondary: true,
                cell: ({ service }) => userKinds.label(service ? 'service' : 'person'),
              },
              { title: w.groups, wrap: true, secondary: true, cell: ({ groups }) => <Chips names={groups} /> },
              { title: common.created, secondary: true, cell: ({ created_at }) => <Time value={created_at} /> },
            ]}
          />
        )}
      </Loaded>
    </Panel>
  );
}

export default function Users(): ReactNode {
  return (
    <Page title={t.title} description={t.about}>
      <UrlTabs
        tabs={[
          { key: 'users', label: w.users, children: <UserList /> },
          { key: 'groups', label: w.groups, children: <Groups /> },
          { key: 'tokens', label: t.tokens, children: <Tokens /> },
          { key: 'sessions', label: t.sessions, children: <Tokens sessions /> },
        ]}
      />
    </Page>
  );
}
