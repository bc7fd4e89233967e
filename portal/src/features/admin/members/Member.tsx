import { Alert, Form, Input } from 'antd';
import type { ReactNode } from 'react';
import { useParams } from 'react-router';
import { api, http, POLL, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { CodeBlock } from '@/ui/Copy';
import { DialogButton } from '@/ui/Dialog';
import { dateTime, duration } from '@/ui/format';
import { required } from '@/ui/forms';
import { Facts, Page, Panel } from '@/ui/Page';
import { Loaded } from '@/ui/states';
import { Time } from '@/ui/Time';
import { AffectedTasks } from '../AffectedTasks';
import { Chips } from '../parts';
import { CodesField } from './CodesField';
import { useGovernance, useProposals } from './governance';
import { Proposals } from './Proposals';
import { connections, memberStates, registryRole, usePolicy, w, type Member as View } from './roster';
import { standingVote } from './standing';
import { VotingStatus } from './Voting';

const t = texts({
  away: [
    'This region is unreachable. Check the network, and ask its operator. Its runs are waited for, then placed again.',
    '该区域不可达。请检查网络并联系其运维人员。系统会先等待其上的运行恢复，超时后重新调度。',
  ],
  id: ['Member id', '成员 ID'],
  slowest: ['Round trip, 99th percentile', 'P99 往返时延'],
  seen: ['Last contact', '最近联系'],
  admitted: ['Admitted', '加入时间'],
  addresses: ['Addresses', '网络地址'],
  keys: ['Signing keys', '签名公钥'],
  proposals: ['Open proposals', '待表决的提案'],
  vote: ['Vote for it', '投票赞成'],
  retype: [(region: string) => `Type ${region} to confirm`, (region: string) => `输入 ${region} 以确认`],
  changeCodes: ['Change codes', '修改企业代码'],
  codesAbout: ['It can register identifiers only under these codes.', '该区域只能使用这些代码注册算力标识。'],
  codesHint: ['Codes that you leave out are removed.', '未列出的代码将被移除。'],
  relocate: ['Correct location', '更正位置'],
  relocateEffect: ['Residency rules use the registered location.', '数据驻留规则以登记的位置为准。'],
  city: ['City code', '城市代码'],
  country: ['Country code', '国家代码'],
  differs: [
    (place: string) =>
      `This node is configured for ${place}. Tasks are placed by the registered location until the other members correct it.`,
    (place: string) => `本节点配置的位置为 ${place}。在其他成员投票更正之前，任务仍按登记的位置调度。`,
  ],
});

/** A sentence on how many votes a decision needs. */
function useVotesNeeded(): string {
  const count = usePolicy().data?.admission_approvals;
  return count === undefined ? '' : w.votesNeeded(count);
}

function Standing({ member, standing }: { member: View; standing: string }): ReactNode {
  const { label, title, effect, danger, cast } = standingVote(member, standing);
  const retype = t.retype(member.region);
  return (
    <DialogButton<{ reason?: string }, unknown>
      label={label}
      title={title}
      description={`${effect} ${useVotesNeeded()}`}
      danger={danger}
      done={w.voted}
      onSubmit={({ reason }) => cast(reason)}
    >
      {danger && (
        <Form.Item name="reason" label={common.reason}>
          <Input maxLength={400} />
        </Form.Item>
      )}
      {standing === 'expelled' && (
        <Form.Item
          name="region"
          label={retype}
          rules={[{ required: true, type: 'enum', enum: [member.region], message: retype }]}
        >
          <Input autoComplete="off" />
        </Form.Item>
      )}
    </DialogButton>
  );
}

function Relocate({ member: { id, city, country } }: { member: View }): ReactNode {
  const upper = (text: string): string => text.trim().toUpperCase();
  return (
    <DialogButton<Schema['LocationRequest'], unknown>
      label={t.relocate}
      title={t.relocate}
      description={`${t.relocateEffect} ${useVotesNeeded()}`}
      confirm={t.vote}
      done={w.voted}
      initialValues={{ city, country }}
      onSubmit={(body) => http.POST('/v1/members/{member}/location', { params: { path: { member: id } }, body })}
    >
      <div className="fields">
        <Form.Item name="country" label={t.country} normalize={upper} rules={required()}>
          <Input maxLength={2} />
        </Form.Item>
        <Form.Item name="city" label={t.city} normalize={upper} rules={required()}>
          <Input />
        </Form.Item>
      </div>
    </DialogButton>
  );
}

function ChangeCodes({ member }: { member: View }): ReactNode {
  return (
    <DialogButton<Schema['EnterprisesRequest'], unknown>
      label={t.changeCodes}
      title={t.changeCodes}
      description={useVotesNeeded()}
      confirm={t.vote}
      done={w.voted}
      initialValues={{ enterprises: member.enterprise_codes }}
      onSubmit={(body) =>
        http.POST('/v1/members/{member}/enterprises', { params: { path: { member: member.id } }, body })
      }
    >
      <CodesField hint={t.codesHint} />
    </DialogButton>
  );
}

function Outage({ region }: { region: string }): ReactNode {
  const params = { query: { kind: 'region_lost', limit: 100 } };
  const { data } = api.useQuery('get', '/v1/alerts', { params }, { ...POLL, enabled: useAccess().can('alerts') });
  const tasks = data?.items.find(({ subject, closed_at }) => subject === region && !closed_at)?.tasks;
  return <Alert type="warning" showIcon title={t.away} description={tasks && <AffectedTasks tasks={tasks} />} />;
}

function Details({ member }: { member: View }): ReactNode {
  const { can } = useAccess();
  const { state, connection, configured_location: configured, signing_keys = [] } = member;
  const mayVote = can('members') && connection !== 'self' && (state === 'active' || state === 'suspended');
  const isAway = connection === 'away';
  const elector = useGovernance().data?.members.find(({ id }) => id === member.id);

  // A new member may have the region name of an expelled one.
  const allProposals = useProposals().data ?? [];
  const proposals =
    state === 'expelled' ? [] : allProposals.filter((one) => one.region === member.region && one.state !== 'rejected');

  const actions = mayVote && (
    <>
      <Standing member={member} standing={state === 'active' ? 'suspended' : 'active'} />
      <Standing member={member} standing="expelled" />
    </>
  );
  return (
    <Page
      title={member.region}
      badge={isAway && state === 'active' ? connections.status(connection) : memberStates.status(state)}
      back={{ to: '/admin/members', label: w.members }}
      actions={actions}
    >
      {isAway && state === 'active' && <Outage region={member.region} />}
      {configured && <Alert type="warning" showIcon title={t.differs(`${configured.country} · ${configured.city}`)} />}
      {proposals.length > 0 && (
        <Panel flush title={t.proposals}>
          <Proposals proposals={proposals} />
        </Panel>
      )}
      <Panel title={common.details} actions={mayVote && <Relocate member={member} />}>
        <Facts
          items={[
            [t.id, member.id],
            [w.location, `${member.country} · ${member.city}`],
            [w.voting, elector && <VotingStatus elector={elector} />],
            [w.role, state !== 'expelled' && registryRole(member.role)],
            [w.connection, member.relay ? w.via(member.relay) : connections.status(connection)],
            [w.roundTrip, !isAway && member.rtt_ms != null && duration(member.rtt_ms)],
            [t.slowest, !isAway && member.rtt_p99_ms != null && duration(member.rtt_p99_ms)],
            [t.seen, member.last_seen && (isAway ? dateTime(member.last_seen) : <Time value={member.last_seen} />)],
            [t.admitted, member.admitted_at && dateTime(member.admitted_at)],
            [w.version, member.version],
          ]}
        />
      </Panel>
      <Panel title={w.codes} description={t.codesAbout} actions={mayVote && <ChangeCodes member={member} />}>
        <Chips names={member.enterprise_codes} />
      </Panel>
      <div className="columns">
        <Panel title={t.addresses}>
          {member.addresses.length > 0 ? <CodeBlock text={member.addresses.join('\n')} /> : common.none}
        </Panel>
        <Panel title={t.keys}>
          {signing_keys.length > 0 ? <CodeBlock text={signing_keys.join('\n')} /> : common.none}
        </Panel>
      </div>
    </Page>
  );
}

export default function Member(): ReactNode {
  const { id = '' } = useParams();
  const query = api.useQuery('get', '/v1/members/{member}', { params: { path: { member: id } } }, POLL);
  return <Loaded query={query}>{(member) => <Details member={member} />}</Loaded>;
}
