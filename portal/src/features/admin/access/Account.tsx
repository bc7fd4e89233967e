/** The signed-in user's own permissions, password, tokens and sessions. */

import { LockOutlined } from '@ant-design/icons';
import type { ReactNode } from 'react';
import { api, identity, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { Facts, Page, Panel } from '@/ui/Page';
import { Notice } from '@/ui/states';
import { Time } from '@/ui/Time';
import { UrlTabs } from '@/ui/UrlTabs';
import { Chips, NODE_USER } from '../parts';
import { w } from './fields';
import { PermissionList } from './permissions';
import { SetPassword } from './SetPassword';
import { Tokens } from './Tokens';

const t = texts({
  title: ['Your account', '我的账号'],
  nodeUser: [
    "You are signed in with the node's own key, which has every permission and no password.",
    '你正以节点自身的密钥登录，拥有全部权限，且没有密码。',
  ],
  principal: ['Name in the federation', '联邦内名称'],
  ends: ['This session ends', '当前会话过期时间'],
  tokens: ['API tokens', 'API 令牌'],
  sessions: ['Sessions', '登录会话'],
  inRegion: ['In the whole region', '整个区域'],
  inProject: [(project: string) => `In the project ${project}`, (project: string) => `项目 ${project}`],
  none: ['You have no role yet', '你还没有任何角色'],
  noneHint: ['Ask an administrator of this region for one.', '请联系本区域的管理员授予角色。'],
});

function Rights({ region, projects }: Schema['Rights']): ReactNode {
  if (region.length === 0) {
    return (
      <Panel>
        <Notice icon={<LockOutlined />} title={t.none}>
          {t.noneHint}
        </Notice>
      </Panel>
    );
  }
  return (
    <>
      {Object.entries(projects).map(([project, permissions]) => (
        <Panel key={project} title={t.inProject(project)}>
          <PermissionList permissions={permissions} />
        </Panel>
      ))}
      <Panel title={t.inRegion}>
        <PermissionList permissions={region} />
      </Panel>
    </>
  );
}

export default function Account(): ReactNode {
  const { user } = useAccess();
  const me = identity.use();
  const hasAccount = user !== NODE_USER;
  const account = api.useQuery('get', '/v1/users/{user}', { params: { path: { user } } }, { enabled: hasAccount }).data;
  if (!me) return null;
  return (
    <Page
      title={t.title}
      description={hasAccount ? account?.description : t.nodeUser}
      actions={account && <SetPassword user={account} />}
    >
      <Panel>
        <Facts
          items={[
            [common.user, user],
            [t.principal, me.principal],
            [w.groups, <Chips names={me.groups} />],
            [t.ends, me.expires_at && <Time value={me.expires_at} />],
          ]}
        />
      </Panel>
      <UrlTabs
        tabs={[
          { key: 'permissions', label: w.permissions, children: <Rights {...me.rights} /> },
          hasAccount && { key: 'tokens', label: t.tokens, children: <Tokens user={user} /> },
          { key: 'sessions', label: t.sessions, children: <Tokens sessions user={user} /> },
        ]}
      />
    </Page>
  );
}
