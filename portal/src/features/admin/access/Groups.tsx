import { Form, Select } from 'antd';
import { useState, type ReactNode } from 'react';
import { Link } from 'react-router';
import { choices, useUserNames } from '@/api/choices';
import { api, http, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { DataTable } from '@/ui/DataTable';
import { DialogButton } from '@/ui/Dialog';
import { created, did, type Named } from '@/ui/outcomes';
import { Panel } from '@/ui/Page';
import { actionsColumn, IN_ROW } from '@/ui/rowActions';
import { Notice } from '@/ui/states';
import { usePaging } from '@/ui/url';
import { Chips, Described } from '../parts';
import { DescriptionField, NameField, w } from './fields';

const t = texts({
  about: ['A role that is granted to a group applies to all its users.', '授予用户组的角色适用于组内所有用户。'],
  add: ['Add group', '添加用户组'],
  group: ['Group', '用户组'],
  change: ['Change users', '调整成员'],
  changeEffect: ["Users gain or lose the group's roles at once.", '用户将立即获得或失去该组的角色。'],
  removeEffect: ['Its users lose the roles that were granted to the group.', '组内用户将失去授予该组的角色。'],
  empty: ['No groups yet', '暂无用户组'],
});

type Group = Schema['GroupView'];

function ChangeUsers({ group }: { group: Group }): ReactNode {
  const users = useUserNames();
  // Only the differences from the list that the dialog opened with are sent, so that others' changes stay.
  const [before, setBefore] = useState(group.members);
  const save = async ({ members }: { members: string[] }): Promise<void> => {
    const path = '/v1/groups/{group}/members/{user}';
    for (const user of new Set([...members, ...before])) {
      const request = { params: { path: { group: group.name, user } } };
      if (!before.includes(user)) await http.PUT(path, request);
      else if (!members.includes(user) && group.members.includes(user)) await http.DELETE(path, request);
    }
  };
  return (
    <DialogButton
      label={t.change}
      title={`${t.change} · ${group.name}`}
      description={t.changeEffect}
      confirm={common.save}
      button={{ ...IN_ROW, onClickCapture: () => setBefore(group.members) }}
      initialValues={{ members: before }}
      done={did.save(group.name)}
      onSubmit={save}
    >
      <Form.Item name="members" label={w.users}>
        <Select mode="multiple" options={choices(users)} />
      </Form.Item>
    </DialogButton>
  );
}

function actions(group: Group): ReactNode {
  return (
    <>
      <ChangeUsers group={group} />
      <DialogButton
        danger
        label={common.remove}
        title={w.remove(group.name)}
        description={t.removeEffect}
        button={IN_ROW}
        done={did.remove(group.name)}
        onSubmit={() => http.DELETE('/v1/groups/{group}', { params: { path: { group: group.name } } })}
      />
    </>
  );
}

export function Groups(): ReactNode {
  const { can } = useAccess();
  const paging = usePaging();
  const groups = api.useQuery('get', '/v1/groups', { params: { query: paging.query } });
  return (
    <Panel flush>
      <div className="toolbar">
        <span className="muted spacer">{t.about}</span>
        {can('users') && (
          <DialogButton<Schema['NewGroup'], Named>
            label={t.add}
            title={t.add}
            button={{ type: 'primary' }}
            done={created}
            onSubmit={(body) => http.POST('/v1/groups', { body })}
          >
            <NameField />
            <DescriptionField />
          </DialogButton>
        )}
      </div>
      <DataTable<Group>
        label={w.groups}
        query={groups}
        paging={paging}
        rowKey={({ name }) => name}
        empty={<Notice title={t.empty} />}
        columns={[
          {
            title: t.group,
            wrap: true,
            cell: ({ name, description }) => (
              <Described note={description}>
                <Link to={`/admin/roles?group=${encodeURIComponent(name)}`}>{name}</Link>
              </Described>
            ),
          },
          { title: w.users, wrap: true, cell: ({ members }) => <Chips names={members} /> },
          can('users') && actionsColumn(actions),
        ]}
      />
    </Panel>
  );
}
