/** Who holds which role, and where. */

import { keepPreviousData, useQuery } from '@tanstack/react-query';
import { AutoComplete, Form, Radio, Select } from 'antd';
import type { ReactNode } from 'react';
import { choices, useGroupNames, useProjectNames, useUserNames } from '@/api/choices';
import { http, type Schema } from '@/api/client';
import { allPages } from '@/api/lists';
import { refreshIdentity, useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { Rows } from '@/ui/DataTable';
import { DialogButton } from '@/ui/Dialog';
import { enumeration } from '@/ui/enumeration';
import { SelectFilter } from '@/ui/filters';
import { required } from '@/ui/forms';
import { Panel } from '@/ui/Page';
import { actionsColumn, IN_ROW } from '@/ui/rowActions';
import { Loaded, Notice } from '@/ui/states';
import { Chip } from '@/ui/Status';
import { Time } from '@/ui/Time';
import { useQueryParams } from '@/ui/url';
import { Described, UserLink } from '../parts';
import { mayGrant, useRoles } from './delegation';
import { w } from './fields';
import { roleName, rolePurpose } from './permissions';

const t = texts({
  grants: ['Grants', '授权'],
  grant: ['Grant a role', '授予角色'],
  grantEffect: [
    'It applies at once. You can grant only permissions that you hold in the same place.',
    '授权立即生效。只能授予你在同一范围内拥有的权限。',
  ],
  members: ['Members', '成员'],
  membersAbout: ['Roles for the whole region apply here too.', '区域级角色同样适用于本项目。'],
  onlyOwn: ['You can see only your own roles.', '你只能查看自己的角色。'],
  addMember: ['Add member', '添加成员'],
  holder: ['Granted to', '授予对象'],
  scope: ['Applies in', '适用范围'],
  by: ['Granted by', '授权人'],
  revokeTitle: [
    (role: string, holder: string) => `Revoke the role ${role} from ${holder}?`,
    (role: string, holder: string) => `撤销 ${holder} 的“${role}”角色？`,
  ],
  revokeEffect: [
    'Its permissions end at once, unless another role gives them.',
    '相应权限将立即失效，除非其他角色也包含这些权限。',
  ],
  empty: ['No roles are granted', '暂无授权'],
  emptyHint: ['Nothing is allowed without a role.', '未被授予角色时没有任何权限。'],
  revoked: ['The role is revoked', '角色已撤销'],
  granted: ['The role is granted', '角色已授予'],
});

const holders = enumeration({ user: ['User', '用户'], group: ['Group', '用户组'] });

/** No project has this name. */
const WHOLE_REGION = '*';

type Grant = Schema['GrantView'];

interface Values {
  kind: 'user' | 'group';
  holder: string;
  scope: string;
  role: string;
}

function projectOf(scope?: string): string | undefined {
  return scope === WHOLE_REGION ? undefined : scope;
}

function GrantFields(): ReactNode {
  const access = useAccess();
  const [kind, scope] = [Form.useWatch<Values['kind']>('kind'), Form.useWatch<string | undefined>('scope')];
  const [users, groups, projects] = [useUserNames(), useGroupNames(), useProjectNames()];
  const roles = useRoles().data ?? [];
  const scopes = [
    ...(access.can('grant') ? [WHOLE_REGION] : []),
    ...projects.filter((name) => access.can('grant', name)),
  ];
  return (
    <>
      <div className="fields">
        <Form.Item name="kind" label={t.holder}>
          <Radio.Group optionType="button" options={holders.options()} />
        </Form.Item>
        {/* A project's owner cannot list the accounts, and types a name. */}
        <Form.Item name="holder" label={common.name} rules={required()}>
          <AutoComplete showSearch={{ filterOption: true }} options={choices(kind === 'group' ? groups : users)} />
        </Form.Item>
      </div>
      <Form.Item name="scope" label={t.scope} rules={required()}>
        <Select
          showSearch={{ optionFilterProp: 'label' }}
          options={choices(scopes, (name) => projectOf(name) ?? w.wholeRegion)}
        />
      </Form.Item>
      <Form.Item name="role" label={w.role} rules={required()}>
        <Radio.Group
          className="permissions"
          options={roles.map((role) => ({
            value: role.name,
            label: <Described note={rolePurpose(role)}>{roleName(role.name)}</Described>,
            disabled: scope !== undefined && !mayGrant(access, role, projectOf(scope)),
          }))}
        />
      </Form.Item>
    </>
  );
}

async function grant({ kind, holder, scope, role }: Values): Promise<void> {
  await http.POST('/v1/grants', { body: { [kind]: holder.trim(), role, project: projectOf(scope) } });
  await refreshIdentity();
}

async function revoke(id: string): Promise<void> {
  await http.DELETE('/v1/grants/{id}', { params: { path: { id } } });
  await refreshIdentity();
}

/** With `holder`, only those of that user and its groups. With `within`, only those in that project. */
export function Grants({ holder, within }: { holder?: Schema['UserView']; within?: string }): ReactNode {
  const access = useAccess();
  const [params] = useQueryParams();
  const { user, group, role } = params;
  const project = within ?? params.project;
  const [users, groups, projects] = [useUserNames(), useGroupNames(), useProjectNames()];
  const roles = useRoles().data ?? [];
  const filter = { user, group, role, project };
  const grants = useQuery({
    queryKey: ['all', '/v1/grants', filter],
    queryFn: () => allPages((page) => http.GET('/v1/grants', { params: { query: { ...filter, ...page } } })),
    placeholderData: keepPreviousData,
  });
  const applies = (row: Grant): boolean =>
    !holder || row.user === holder.name || holder.groups.includes(row.group ?? '');
  const actions = (row: Grant): ReactNode =>
    roles.some((held) => held.name === row.role && mayGrant(access, held, row.project)) &&
    !(holder && row.group) && (
      <DialogButton
        danger
        label={w.revoke}
        title={t.revokeTitle(roleName(row.role), row.user ?? row.group ?? '')}
        description={t.revokeEffect}
        button={IN_ROW}
        done={t.revoked}
        onSubmit={() => revoke(row.id)}
      />
    );
  const mayChange = within ? access.can('grant', within) : access.canAnywhere('grant');
  const add = mayChange && (
    <DialogButton<Values, unknown>
      label={within ? t.addMember : t.grant}
      title={t.grant}
      description={t.grantEffect}
      width={640}
      button={{ type: within ? 'default' : 'primary' }}
      initialValues={{
        kind: group ? 'group' : 'user',
        holder: group ?? holder?.name ?? user,
        scope: project,
        role,
      }}
      done={t.granted}
      onSubmit={grant}
    >
      <GrantFields />
    </DialogButton>
  );
  const toolbar = (
    <div className="toolbar">
      {!holder && access.can('directory') && (
        <>
          <SelectFilter name="user" label={common.user} options={choices(users)} />
          <SelectFilter name="group" label={holders.label('group')} options={choices(groups)} />
        </>
      )}
      <SelectFilter
        name="role"
        label={w.role}
        options={choices(
          roles.map(({ name }) => name),
          roleName,
        )}
      />
      <SelectFilter name="project" label={common.project} options={choices(projects)} />
      <span className="spacer" />
      {add}
    </div>
  );
  const about = mayChange || access.can('directory') ? t.membersAbout : t.onlyOwn;
  return (
    <Panel flush {...(within && { title: t.members, description: about, actions: add })}>
      {!within && toolbar}
      <Loaded query={grants}>
        {(all) => (
          <Rows<Grant>
            label={t.grants}
            rows={all.filter(applies)}
            rowKey={({ id }) => id}
            empty={
              !within && Object.values(filter).some(Boolean) ? (
                <Notice title={w.noMatch} />
              ) : (
                <Notice title={t.empty}>{t.emptyHint}</Notice>
              )
            }
            columns={[
              {
                title: t.holder,
                cell: (row) =>
                  row.user ? (
                    <UserLink name={row.user} />
                  ) : (
                    <>
                      {row.group} <Chip>{holders.label('group')}</Chip>
                    </>
                  ),
              },
              { title: w.role, cell: (row) => roleName(row.role) },
              !within && { title: t.scope, cell: (row) => (row.project ? <Chip>{row.project}</Chip> : w.wholeRegion) },
              { title: t.by, secondary: true, cell: (row) => row.granted_by },
              { title: common.created, secondary: true, cell: (row) => <Time value={row.created_at} /> },
              mayChange && actionsColumn(actions),
            ]}
          />
        )}
      </Loaded>
    </Panel>
  );
}
