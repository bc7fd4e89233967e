/** The users of other regions who run work here, known by their pseudonyms: tracing and banning them. */

import { keepPreviousData } from '@tanstack/react-query';
import { Checkbox, Form, Input } from 'antd';
import type { ReactNode } from 'react';
import { choices, useRegionNames } from '@/api/choices';
import { api, body, http, POLL, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { DataTable } from '@/ui/DataTable';
import { DialogButton } from '@/ui/Dialog';
import { SelectFilter } from '@/ui/filters';
import { number } from '@/ui/format';
import { Facts, Page, Panel } from '@/ui/Page';
import { actionsColumn, IN_ROW } from '@/ui/rowActions';
import { Notice } from '@/ui/states';
import { Status } from '@/ui/Status';
import { Time } from '@/ui/Time';
import { usePaging, useQueryParams } from '@/ui/url';
import { GuestRuns } from './GuestRuns';

const t = texts({
  title: ['Guests', '外部用户'],
  description: [
    'Users of other regions who run work here. Only their own region knows who is behind a pseudonym.',
    '在本区域运行任务的其他区域用户。只有其所属区域知道假名对应的是谁。',
  ],
  all: ['Pseudonyms', '假名'],
  guest: ['Pseudonym', '假名'],
  origin: ['Origin', '发起区域'],
  running: ['Running', '运行中'],
  lastStart: ['Last start', '最近启动'],
  allowed: ['Allowed', '允许'],
  banned: ['Banned', '已封禁'],
  empty: ['No user of another region has run work here', '还没有其他区域的用户在此运行任务'],
  ban: ['Ban', '封禁'],
  banTitle: [(guest: string) => `Ban ${guest}?`, (guest: string) => `封禁 ${guest}？`],
  banEffect: [
    'New work of this user goes to other regions, and sessions are closed, until you lift the ban. Nothing is deleted.',
    '在解除封禁之前，该用户的新任务将转往其他区域，其会话将被关闭。不会删除任何内容。',
  ],
  reasonHint: ['The user reads this.', '该用户可以看到此原因。'],
  stop: [
    'Also stop what is running. It is charged only up to its last checkpoint.',
    '同时停止正在运行的任务。仅按其最近的检查点计费。',
  ],
  isBanned: [(guest: string) => `${guest} is banned`, (guest: string) => `已封禁 ${guest}`],
  lift: ['Lift ban', '解除封禁'],
  liftTitle: [(guest: string) => `Lift the ban of ${guest}?`, (guest: string) => `解除对 ${guest} 的封禁？`],
  isAllowed: [(guest: string) => `${guest} may run work here again`, (guest: string) => `${guest} 可再次在此运行任务`],
  resolve: ['Resolve a pseudonym', '解析假名'],
  resolveEffect: [
    'Shows which user of this region a provider knows by it. The request is written to the audit log.',
    '查询提供方所见的假名对应本区域的哪位用户。该请求会记入审计日志。',
  ],
  projects: ['Projects', '项目'],
  probe: ['A verification probe, and no user', '验证探针，不对应任何用户'],
});

type Guest = Schema['PseudonymView'];

function changeBan({ guest, ban }: Guest): ReactNode {
  const params = { path: { guest } };
  if (ban) {
    return (
      <DialogButton
        key="lift"
        label={t.lift}
        title={t.liftTitle(guest)}
        button={IN_ROW}
        done={(lifted: Guest) => t.isAllowed(lifted.guest)}
        onSubmit={() => body(http.POST('/v1/pseudonyms/{guest}/unban', { params }))}
      />
    );
  }
  return (
    <DialogButton<Schema['NewBan'], Guest>
      key="ban"
      danger
      label={t.ban}
      title={t.banTitle(guest)}
      description={t.banEffect}
      button={IN_ROW}
      done={(banned) => t.isBanned(banned.guest)}
      onSubmit={(values) => body(http.POST('/v1/pseudonyms/{guest}/ban', { params, body: values }))}
    >
      <Form.Item name="reason" label={common.reason} extra={t.reasonHint}>
        <Input maxLength={300} />
      </Form.Item>
      <Form.Item name="stop" valuePropName="checked">
        <Checkbox>{t.stop}</Checkbox>
      </Form.Item>
    </DialogButton>
  );
}

function Resolve(): ReactNode {
  return (
    <DialogButton<{ guest: string }, Schema['ResolvedPseudonym']>
      label={t.resolve}
      title={t.resolve}
      description={t.resolveEffect}
      onSubmit={({ guest }) =>
        body(http.POST('/v1/pseudonyms/{guest}/resolve', { params: { path: { guest: guest.trim() } } }))
      }
      result={({ user, projects, is_probe }) => (
        <Facts
          items={[
            [common.user, is_probe ? t.probe : user],
            [t.projects, projects.join(', ')],
          ]}
        />
      )}
    >
      <Form.Item name="guest" label={t.guest} rules={[{ required: true, whitespace: true }]}>
        <Input />
      </Form.Item>
    </DialogButton>
  );
}

export default function GuestUsers(): ReactNode {
  const { can, region } = useAccess();
  const [{ origin }] = useQueryParams();
  const paging = usePaging();
  const origins = useRegionNames().filter((name) => name !== region);
  const guests = api.useQuery(
    'get',
    '/v1/pseudonyms',
    { params: { query: { origin, ...paging.query } } },
    { placeholderData: keepPreviousData, ...POLL },
  );

  return (
    <Page title={t.title} description={t.description} actions={can('audit') && <Resolve />}>
      <Panel flush title={t.all} actions={<SelectFilter name="origin" label={t.origin} options={choices(origins)} />}>
        <DataTable<Guest>
          label={t.all}
          query={guests}
          paging={paging}
          rowKey={({ guest }) => guest}
          empty={<Notice title={t.empty} />}
          columns={[
            { title: t.guest, cell: ({ guest }) => <span className="mono">{guest}</span> },
            {
              title: common.state,
              cell: ({ ban }) => <Status tone={ban ? 'danger' : 'success'}>{ban ? t.banned : t.allowed}</Status>,
            },
            { title: common.reason, wrap: true, secondary: true, cell: ({ ban }) => ban?.reason },
            { title: t.running, align: 'right', cell: ({ running }) => number(running) },
            { title: t.lastStart, secondary: true, cell: (guest) => <Time value={guest.last_started_at} /> },
            can('pools') && actionsColumn(changeBan),
          ]}
        />
      </Panel>
      <GuestRuns />
    </Page>
  );
}
