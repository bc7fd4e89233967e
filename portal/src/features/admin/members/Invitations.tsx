import { Alert, Form, Input, Select } from 'antd';
import type { ReactNode } from 'react';
import { api, http, body, idempotencyKey, type Schema } from '@/api/client';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { CodeBlock } from '@/ui/Copy';
import { DataTable } from '@/ui/DataTable';
import { DialogButton } from '@/ui/Dialog';
import { enumeration } from '@/ui/enumeration';
import { duration } from '@/ui/format';
import { Panel } from '@/ui/Page';
import { actionsColumn, IN_ROW } from '@/ui/rowActions';
import { Notice } from '@/ui/states';
import { Time } from '@/ui/Time';
import { usePaging } from '@/ui/url';
import { Chips } from '../parts';
import { CodesField } from './CodesField';
import { holdersNeeded, w } from './roster';

const t = texts({
  title: ['Invitations', '邀请'],
  invite: ['Invite a region', '邀请区域'],
  create: ['Create invitation', '创建邀请'],
  about: [
    "An invitation works once, and counts as this region's vote to admit.",
    '邀请仅可使用一次，并视为本区域同意其加入的一票。',
  ],
  regionHint: ['If empty, any region can use the invitation.', '留空则任何区域均可使用该邀请。'],
  codesHint: [
    'The codes under which it may register identifiers. If empty, one is issued.',
    '该区域可使用这些代码注册算力标识。留空则自动签发一个。',
  ],
  lifetime: ['Valid for', '有效期'],
  once: [
    'Copy the token now, and keep it secret. It is not shown again.',
    '请立即复制令牌并妥善保密，关闭后将不再显示。',
  ],
  join: ['The new region saves it as a file, and runs:', '新区域将令牌保存为文件后执行：'],
  id: ['Invitation', '邀请编号'],
  anyRegion: ['Any region', '任意区域'],
  expires: ['Expires', '过期时间'],
  revoke: ['Revoke', '撤销'],
  revokeTitle: ['Revoke this invitation?', '撤销该邀请？'],
  revokeEffect: [
    'No region can join with it any more, and a join that is waiting with it is dropped.',
    '该邀请将无法再使用，正在凭其等待加入的申请也会被丢弃。',
  ],
  empty: ['No open invitations', '没有未使用的邀请'],
  emptyHint: [
    'Invitations that this region has issued appear here until they are used or expire.',
    '本区域发出的邀请在使用或过期之前会显示在这里。',
  ],
  revoked: ['The invitation is revoked', '邀请已撤销'],
});

const states = enumeration({ open: ['Open', '未使用', 'accent'], revoked: ['Revoked', '已撤销'] });

const LIFETIMES_S = [3600, 86_400, 7 * 86_400, 30 * 86_400];

function issued({ token, holders }: Schema['InvitationView']): ReactNode {
  return (
    <div className="stack dialog">
      <Alert type="warning" showIcon title={t.once} />
      <CodeBlock text={token} />
      <p>{t.join}</p>
      <CodeBlock text="causeway setup --join TOKEN_FILE" />
      {holdersNeeded(holders).map((line) => (
        <p key={line}>{line}</p>
      ))}
    </div>
  );
}

function invite({ region, ...request }: Schema['InviteRequest']): Promise<Schema['InvitationView']> {
  const params = { header: { 'Idempotency-Key': idempotencyKey() } };
  return body(
    http.POST('/v1/members/invitations', { params, body: { ...request, region: region?.trim() || undefined } }),
  );
}

export function Invite(): ReactNode {
  return (
    <DialogButton
      label={t.invite}
      title={t.invite}
      description={t.about}
      confirm={t.create}
      button={{ type: 'primary' }}
      initialValues={{ ttl_s: 86_400 }}
      onSubmit={invite}
      result={issued}
    >
      <Form.Item name="region" label={common.region} extra={t.regionHint}>
        <Input autoComplete="off" />
      </Form.Item>
      <CodesField optional hint={t.codesHint} />
      <Form.Item name="ttl_s" label={t.lifetime}>
        <Select options={LIFETIMES_S.map((value) => ({ value, label: duration(value * 1000) }))} />
      </Form.Item>
    </DialogButton>
  );
}

export function Invitations(): ReactNode {
  const paging = usePaging();
  const invitations = api.useQuery('get', '/v1/members/invitations', { params: { query: paging.query } });
  const revoke = ({ id, state }: Schema['IssuedInvitation']): ReactNode =>
    state === 'open' && (
      <DialogButton
        danger
        label={t.revoke}
        title={t.revokeTitle}
        description={t.revokeEffect}
        button={IN_ROW}
        done={t.revoked}
        onSubmit={() => http.DELETE('/v1/members/invitations/{id}', { params: { path: { id } } })}
      />
    );
  return (
    <Panel flush>
      <DataTable<Schema['IssuedInvitation']>
        label={t.title}
        query={invitations}
        paging={paging}
        rowKey={({ id }) => id}
        empty={<Notice title={t.empty}>{t.emptyHint}</Notice>}
        columns={[
          { title: common.region, cell: ({ region }) => region ?? t.anyRegion },
          { title: common.state, cell: ({ state }) => states.status(state) },
          { title: t.id, secondary: true, cell: ({ id }) => <span className="mono">{id}</span> },
          { title: w.codes, wrap: true, secondary: true, cell: ({ enterprises }) => <Chips names={enterprises} /> },
          { title: t.expires, cell: ({ expires_at }) => <Time value={expires_at} /> },
          actionsColumn(revoke),
        ]}
      />
    </Panel>
  );
}
