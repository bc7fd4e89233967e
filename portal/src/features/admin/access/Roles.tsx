import { Form } from 'antd';
import type { ReactNode } from 'react';
import { Link } from 'react-router';
import { http, type Schema } from '@/api/client';
import { refreshIdentity, useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { Rows } from '@/ui/DataTable';
import { DialogButton } from '@/ui/Dialog';
import { required } from '@/ui/forms';
import { created, did, type Named } from '@/ui/outcomes';
import { Page, Panel } from '@/ui/Page';
import { actionsColumn, IN_ROW } from '@/ui/rowActions';
import { Loaded } from '@/ui/states';
import { UrlTabs } from '@/ui/UrlTabs';
import { Chips, Described } from '../parts';
import { useRoles, type Role } from './delegation';
import { DescriptionField, NameField, w } from './fields';
import { Grants } from './Grants';
import { permissionName, PermissionPicker, PERMISSIONS, roleName, rolePurpose } from './permissions';

const t = texts({
  title: ['Roles and grants', '角色与授权'],
  about: [
    'A role is a set of permissions. It is granted to a user or group, in one project or the whole region.',
    '角色是一组权限，可在某个项目或整个区域内授予用户或用户组。',
  ],
  grants: ['Grants', '授权'],
  roles: ['Roles', '角色'],
  fixed: ['Built-in roles cannot be changed.', '内置角色不可修改。'],
  builtIn: ['Built in', '内置'],
  add: ['Add role', '添加角色'],
  editEffect: ['The change applies to everyone who holds the role.', '修改对持有该角色的所有人生效。'],
  removeEffect: ['A role can be removed only if nobody holds it.', '只能删除无人持有的角色。'],
  everything: ['All permissions', '全部权限'],
});

function RoleFields(): ReactNode {
  const { can } = useAccess();
  return (
    <>
      <DescriptionField />
      <Form.Item name="permissions" label={w.permissions} rules={required()}>
        <PermissionPicker offered={PERMISSIONS.filter((permission) => can(permission))} />
      </Form.Item>
    </>
  );
}

function Actions({ role: { name, description, permissions, built_in } }: { role: Role }): ReactNode {
  const { can } = useAccess();
  if (built_in) return <span className="muted">{t.builtIn}</span>;
  if (!permissions.every((permission) => can(permission))) return null;
  const params = { path: { role: name } };
  return (
    <>
      <DialogButton<Schema['RoleChange'], unknown>
        label={common.edit}
        title={name}
        description={t.editEffect}
        confirm={common.save}
        width={880}
        button={IN_ROW}
        initialValues={{ description, permissions }}
        done={did.save(name)}
        onSubmit={(body) => http.PATCH('/v1/roles/{role}', { params, body }).then(refreshIdentity)}
      >
        <RoleFields />
      </DialogButton>
      <DialogButton
        danger
        label={common.remove}
        title={w.remove(name)}
        description={t.removeEffect}
        button={IN_ROW}
        done={did.remove(name)}
        onSubmit={() => http.DELETE('/v1/roles/{role}', { params })}
      />
    </>
  );
}

function RoleList(): ReactNode {
  const { can } = useAccess();
  return (
    <Panel flush>
      <div className="toolbar">
        <span className="muted spacer">{t.fixed}</span>
        {can('users') && (
          <DialogButton<Schema['NewRole'], Named>
            label={t.add}
            title={t.add}
            width={880}
            button={{ type: 'primary' }}
            done={created}
            onSubmit={(body) => http.POST('/v1/roles', { body })}
          >
            <NameField />
            <RoleFields />
          </DialogButton>
        )}
      </div>
      <Loaded query={useRoles()}>
        {(roles) => (
          <Rows<Role>
            label={t.roles}
            rows={roles}
            rowKey={({ name }) => name}
            empty={null}
            columns={[
              {
                title: w.role,
                wrap: true,
                width: '32%',
                cell: (role) => (
                  <Described note={rolePurpose(role)}>
                    <Link to={`?role=${encodeURIComponent(role.name)}`} title={role.name}>
                      {roleName(role.name)}
                    </Link>
                  </Described>
                ),
              },
              {
                title: w.permissions,
                wrap: true,
                cell: ({ permissions }) => (
                  <Chips
                    names={permissions.length < PERMISSIONS.length ? permissions.map(permissionName) : [t.everything]}
                  />
                ),
              },
              can('users') && actionsColumn((role) => <Actions role={role} />),
            ]}
          />
        )}
      </Loaded>
    </Panel>
  );
}

export default function Roles(): ReactNode {
  return (
    <Page title={t.title} description={t.about}>
      <UrlTabs
        tabs={[
          { key: 'grants', label: t.grants, children: <Grants /> },
          { key: 'roles', label: t.roles, children: <RoleList /> },
        ]}
      />
    </Page>
  );
}
