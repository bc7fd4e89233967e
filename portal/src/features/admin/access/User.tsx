import { Button } from 'antd';
import type { ReactNode } from 'react';
import { useNavigate, useParams } from 'react-router';
import { api, http, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { useAction } from '@/ui/actions';
import { DialogButton } from '@/ui/Dialog';
import { dateTime } from '@/ui/format';
import { did } from '@/ui/outcomes';
import { Facts, Page, Panel } from '@/ui/Page';
import { Loaded } from '@/ui/states';
import { UrlTabs } from '@/ui/UrlTabs';
import { leave } from '../leave';
import { Chips } from '../parts';
import { DescriptionField, userKinds, userStates, w } from './fields';
import { Grants } from './Grants';
import { SetPassword } from './SetPassword';
import { Tokens } from './Tokens';

const t = texts({
  principal: ['Name in the federation', '联邦内名称'],
  kind: ['Kind', '类型'],
  password: ['Password', '密码'],
  set: ['Set', '已设置'],
  unset: ['Not set', '未设置'],
  roles: ['Roles', '角色'],
  tokens: ['API tokens', 'API 令牌'],
  sessions: ['Sessions', '登录会话'],
  enable: ['Enable', '启用'],
  disable: ['Disable', '停用'],
  disableTitle: [(name: string) => `Disable ${name}?`, (name: string) => `停用 ${name}？`],
  disableEffect: [
    'Its logins, sessions and tokens are refused until it is enabled again. Nothing is removed.',
    '重新启用之前，其登录、会话和令牌都将被拒绝。不会删除任何数据。',
  ],
  removeEffect: [
    'Its roles and tokens are removed too. Its tasks stay in their projects. This cannot be undone.',
    '其角色和令牌将一并删除，任务仍保留在所属项目中。此操作无法撤销。',
  ],
});

type View = Schema['UserView'];

function Actions({ user }: { user: View }): ReactNode {
  const navigate = useNavigate();
  const params = { path: { user: user.name } };
  const change = (body: Schema['UserChange']): Promise<{ data?: View }> =>
    http.PATCH('/v1/users/{user}', { params, body });
  const standing = ({ data }: { data?: View }): string =>
    did.reach(user.name, userStates.label(data?.disabled ? 'disabled' : 'enabled'));
  const enable = useAction(() => change({ disabled: false }), standing);
  const remove = async (): Promise<void> => {
    await http.DELETE('/v1/users/{user}', { params });
    await leave(navigate, '/admin/users');
  };
  return (
    <>
      <DialogButton
        label={common.edit}
        title={user.name}
        confirm={common.save}
        initialValues={{ description: user.description }}
        done={did.save(user.name)}
        onSubmit={change}
      >
        <DescriptionField />
      </DialogButton>
      <SetPassword user={user} />
      {user.disabled ? (
        <Button loading={enable.pending} onClick={() => enable.run()}>
          {t.enable}
        </Button>
      ) : (
        <DialogButton
          danger
          label={t.disable}
          title={t.disableTitle(user.name)}
          description={t.disableEffect}
          button={{ danger: false }}
          done={standing}
          onSubmit={() => change({ disabled: true })}
        />
      )}
      <DialogButton
        danger
        label={common.remove}
        title={w.remove(user.name)}
        description={t.removeEffect}
        done={did.remove(user.name)}
        onSubmit={remove}
      />
    </>
  );
}

export default function User(): ReactNode {
  const { can } = useAccess();
  const { name = '' } = useParams();
  const query = api.useQuery('get', '/v1/users/{user}', { params: { path: { user: name } } });
  return (
    <Loaded query={query}>
      {(user) => (
        <Page
          title={user.name}
          badge={userStates.status(user.disabled ? 'disabled' : 'enabled')}
          description={user.description}
          back={{ to: '/admin/users', label: w.users }}
          actions={can('users') && <Actions user={user} />}
        >
          <Panel>
            <Facts
              items={[
                [t.principal, user.principal],
                [t.kind, userKinds.label(user.service ? 'service' : 'person')],
                [t.password, !user.service && (user.has_password ? t.set : t.unset)],
                [w.groups, <Chips names={user.groups} />],
                [common.created, dateTime(user.created_at)],
              ]}
            />
          </Panel>
          <UrlTabs
            tabs={[
              { key: 'roles', label: t.roles, children: <Grants holder={user} /> },
              { key: 'tokens', label: t.tokens, children: <Tokens user={name} /> },
              !user.service && { key: 'sessions', label: t.sessions, children: <Tokens sessions user={name} /> },
            ]}
          />
        </Page>
      )}
    </Loaded>
  );
}
