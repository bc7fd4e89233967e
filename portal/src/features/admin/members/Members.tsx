import type { ReactNode } from 'react';
import { Link } from 'react-router';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { Rows } from '@/ui/DataTable';
import { duration, MISSING } from '@/ui/format';
import { Page, Panel } from '@/ui/Page';
import { Loaded, Notice } from '@/ui/states';
import { Chip } from '@/ui/Status';
import { UrlTabs } from '@/ui/UrlTabs';
import { Described } from '../parts';
import { FederationPolicy } from './FederationPolicy';
import { useGovernance, useProposals } from './governance';
import { Invitations, Invite } from './Invitations';
import { Network } from './Network';
import { p } from './paths';
import { Proposals } from './Proposals';
import { connections, memberStates, registryRole, useMembers, w, type Member } from './roster';
import { MarginAlert, VotingStatus } from './Voting';

const t = texts({
  about: [
    'The regions of this federation. They decide together, by signed votes.',
    '组成本联邦的各个区域，通过签名投票共同决策。',
  ],
  list: ['Members', '成员'],
  votes: ['Votes', '表决'],
  invitations: ['Invitations', '邀请'],
  policy: ['Federation policy', '联邦策略'],
  slowest: ['99th percentile', 'P99 时延'],
  empty: ['No members', '暂无成员'],
});

function MemberList({ members }: { members: Member[] }): ReactNode {
  const electors = useGovernance().data?.members;

  return (
    <Rows
      label={w.members}
      rows={members}
      rowKey={({ id }) => id}
      empty={<Notice title={t.empty} />}
      columns={[
        {
          title: common.region,
          sorter: (a, b) => a.region.localeCompare(b.region),
          cell: ({ id, region }) => (
            <>
              <Link to={`/admin/members/${encodeURIComponent(id)}`}>{region}</Link>{' '}
              <small className="muted">{id}</small>
            </>
          ),
        },
        { title: common.state, cell: ({ state }) => memberStates.status(state) },
        {
          title: w.voting,
          cell: ({ id }) => <VotingStatus elector={electors?.find((elector) => elector.id === id)} />,
        },
        {
          title: w.connection,
          cell: ({ state, connection, relay }) =>
            state === 'expelled' ? (
              MISSING
            ) : (
              <Described note={relay && w.via(relay)}>{connections.status(connection)}</Described>
            ),
        },
        { title: w.location, secondary: true, cell: ({ city, country }) => `${country} · ${city}` },
        {
          title: w.role,
          secondary: true,
          cell: ({ state, role }) => (state === 'expelled' ? MISSING : registryRole(role)),
        },
        { title: w.version, secondary: true, cell: ({ version }) => version ?? MISSING },
        {
          title: w.roundTrip,
          align: 'right',
          sorter: (a, b) => (a.rtt_ms ?? 0) - (b.rtt_ms ?? 0),
          cell: ({ connection, rtt_ms }) => duration(connection === 'away' ? null : rtt_ms),
        },
        { title: t.slowest, align: 'right', secondary: true, cell: ({ rtt_p99_ms }) => duration(rtt_p99_ms) },
      ]}
    />
  );
}

export default function Members(): ReactNode {
  const { can } = useAccess();
  const members = useMembers();
  const proposals = useProposals();
  const proposalCount = proposals.data?.filter(({ state }) => state === 'open').length ?? 0;

  const list = (
    <Panel flush>
      <Loaded query={members}>
        {(all) => <MemberList members={all.filter(({ state }) => state !== 'waiting')} />}
      </Loaded>
    </Panel>
  );
  const votes = (
    <Panel flush>
      <Loaded query={proposals}>{(all) => <Proposals proposals={all} />}</Loaded>
    </Panel>
  );
  return (
    <Page title={w.members} description={t.about} actions={can('members') && <Invite />}>
      <MarginAlert />
      <UrlTabs
        tabs={[
          { key: 'members', label: t.list, children: list },
          can('inspect') && { key: 'network', label: p.network, children: <Network members={members.data ?? []} /> },
          {
            key: 'votes',
            label: (
              <>
                {t.votes} {proposalCount > 0 && <Chip>{proposalCount}</Chip>}
              </>
            ),
            children: votes,
          },
          can('members') && { key: 'invitations', label: t.invitations, children: <Invitations /> },
          { key: 'policy', label: t.policy, children: <FederationPolicy /> },
        ]}
      />
    </Page>
  );
}
