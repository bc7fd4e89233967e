/** Lists of API tokens and of sessions. */

import { keepPreviousData, useQuery } from '@tanstack/react-query';
import type { ReactNode } from 'react';
import { choices, useUserNames } from '@/api/choices';
import { http, identity, type Schema } from '@/api/client';
import { allPages } from '@/api/lists';
import { useAccess } from '@/api/session';
import { labels, texts } from '@/i18n';
import { common } from '@/i18n/common';
import { Rows } from '@/ui/DataTable';
import { DialogButton } from '@/ui/Dialog';
import { enumeration } from '@/ui/enumeration';
import { SelectFilter } from '@/ui/filters';
import { Panel } from '@/ui/Page';
import { actionsColumn, IN_ROW } from '@/ui/rowActions';
import { Loaded, Notice } from '@/ui/states';
import { Status } from '@/ui/Status';
import { Time } from '@/ui/Time';
import { useQueryParams } from '@/ui/url';
import { Described, NODE_USER, UserLink } from '../parts';
import { CreateToken } from './CreateToken';
import { w } from './fields';
import { permissionName } from './permissions';

const t = texts({
  token: ['Token', '令牌'],
  session: ['Session', '会话'],
  unnamed: ['Unnamed', '未命名'],
  scope: ['Scope', '权限范围'],
  everything: ["All of the user's permissions", '用户的全部权限'],
  inProject: [(project: string) => `Only in ${project}`, (project: string) => `仅限项目 ${project}`],
  used: ['Last used', '最近使用'],
  never: ['Never', '从未使用'],
  expires: ['Expires', '过期时间'],
  current: ['This session', '当前会话'],
  revokeTitle: [
    (name: string, user: string) => `Revoke “${name}” of ${user}?`,
    (name: string, user: string) => `撤销 ${user} 的“${name}”？`,
  ],
  revokeEffect: [
    'It stops working at once, and its open streams and downloads end. This cannot be undone.',
    '撤销后立即失效，其正在进行的数据流和下载也会中断。此操作无法恢复。',
  ],
  noTokens: ['No tokens', '暂无令牌'],
  noTokensHint: ['A token lets a script or the CLI call the API.', '脚本或命令行可凭令牌调用 API。'],
  noSessions: ['No sessions', '暂无会话'],
  revoked: ['The token is revoked', '令牌已撤销'],
});

const states = enumeration({
  active: ['Active', '有效', 'success'],
  suspended: ['Suspended', '已暂停', 'warning'],
  expired: ['Expired', '已过期'],
  revoked: ['Revoked', '已撤销'],
});

const loginMethod = labels({
  password: ['Password login', '密码登录'],
  sso: ['Single sign-on', '单点登录'],
  link: ['Login link', '登录链接'],
  invitation: ['Invitation', '邀请链接'],
});

type Token = Schema['TokenView'];

function title({ session, name }: Token): string {
  return session ? loginMethod(name) : name || t.unnamed;
}

function scope({ permissions, project }: Token): ReactNode {
  return (
    <Described note={project && t.inProject(project)}>
      {permissions?.map(permissionName).join(' · ') ?? t.everything}
    </Described>
  );
}

/** Those of `user`, or else everyone's. */
export function Tokens({ user, sessions = false }: { user?: string; sessions?: boolean }): ReactNode {
  const access = useAccess();
  const current = identity.use()?.token;
  const [params] = useQueryParams();
  const users = useUserNames();
  const owner = user ?? params.user;
  const state = states.parse(params.state) ?? 'active';
  const tokens = useQuery({
    queryKey: ['all', '/v1/tokens', owner],
    queryFn: () => allPages((page) => http.GET('/v1/tokens', { params: { query: { user: owner, ...page } } })),
    placeholderData: keepPreviousData,
  });
  const manages = (name?: string): boolean => name === access.user || access.can('users');
  const actions = (token: Token): ReactNode => {
    if (token.id === current) return <Status tone="accent">{t.current}</Status>;
    return (
      manages(token.user) && (
        <DialogButton
          danger
          label={w.revoke}
          title={t.revokeTitle(title(token), token.user)}
          description={t.revokeEffect}
          button={IN_ROW}
          done={t.revoked}
          onSubmit={() => http.DELETE('/v1/tokens/{id}', { params: { path: { id: token.id } } })}
        />
      )
    );
  };
  return (
    <Panel flush>
      <div className="toolbar">
        {!user && <SelectFilter name="user" label={common.user} options={choices(users)} />}
        <SelectFilter name="state" label={common.state} options={states.options()} fallback="active" />
        <span className="spacer" />
        {!sessions && manages(user) && user !== NODE_USER && <CreateToken user={user} />}
      </div>
      <Loaded query={tokens}>
        {(all) => (
          <Rows<Token>
            label={sessions ? t.session : t.token}
            rows={all
              .filter((token) => token.session === sessions && token.state === state)
              .sort((a, b) => Date.parse(b.created_at) - Date.parse(a.created_at))}
            rowKey={({ id }) => id}
            empty={sessions ? <Notice title={t.noSessions} /> : <Notice title={t.noTokens}>{t.noTokensHint}</Notice>}
            columns={[
              {
                title: sessions ? t.session : t.token,
                cell: (token) => (
                  <Described note={<span className="mono">{token.id}</span>}>
                    <span className="truncate">{title(token)}</span>
                  </Described>
                ),
              },
              !user && { title: common.user, cell: (token) => <UserLink name={token.user} /> },
              !sessions && { title: t.scope, wrap: true, secondary: true, cell: scope },
              { title: common.created, secondary: true, cell: ({ created_at }) => <Time value={created_at} /> },
              {
                title: t.used,
                secondary: true,
                cell: ({ last_used_at }) => (last_used_at ? <Time value={last_used_at} /> : t.never),
              },
              state !== 'revoked' && { title: t.expires, cell: ({ expires_at }) => <Time value={expires_at} /> },
              state === 'active' && actionsColumn(actions),
            ]}
          />
        )}
      </Loaded>
    </Panel>
  );
}
