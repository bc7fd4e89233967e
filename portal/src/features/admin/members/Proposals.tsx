/** Everything that waits for votes: join requests, changes to members and changes to the policy. */

import { CheckCircleOutlined } from '@ant-design/icons';
import type { ReactNode } from 'react';
import { http, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { Rows } from '@/ui/DataTable';
import { DialogButton } from '@/ui/Dialog';
import { Meter } from '@/ui/Page';
import { actionsColumn, IN_ROW } from '@/ui/rowActions';
import { Notice } from '@/ui/states';
import { Status } from '@/ui/Status';
import { Chips, Described } from '../parts';
import { holdersNeeded, useMembers, w, type Member } from './roster';
import { standingVote } from './standing';

const t = texts({
  proposal: ['Proposal', '提案'],
  votes: ['Votes', '票数'],
  voters: ['Voted for it', '已赞成'],
  vote: ['Vote for it', '赞成'],
  decided: ['Decided', '已通过'],
  voted: ['You have voted', '已投票'],
  final: ['A vote cannot be withdrawn.', '投票后无法撤回。'],
  admit: [(region: string) => `Admit ${region}`, (region: string) => `接纳 ${region} 加入`],
  request: ['Request', '申请摘要'],
  codes: [
    (region: string) => `Change the enterprise codes of ${region}`,
    (region: string) => `修改 ${region} 的企业代码`,
  ],
  relocate: [(region: string) => `Correct the location of ${region}`, (region: string) => `更正 ${region} 的位置`],
  policy: ["Change the federation's policy", '修改联邦策略'],
  policyValues: [
    (approvals: string, voters: number, learners: number) =>
      `Votes per decision: ${approvals}; registry voters: ${voters}; standbys: ${learners}`,
    (approvals: string, voters: number, learners: number) =>
      `每项决议所需票数：${approvals}；注册表投票者：${voters}；候补：${learners}`,
  ],
  majority: ['a majority', '过半数'],
  empty: ['Nothing waits for a vote', '没有待表决的事项'],
  emptyHint: ['Join requests and proposals of any member appear here.', '加入申请和各成员发起的提案会显示在这里。'],
});

export interface Proposal {
  title: string;
  details: string[];
  have: number;
  need: number;
  /** Member ids. They are not known for a join request. */
  by: string[];
  /** The member concerned, which has no vote. */
  about?: string;
  decided?: boolean;
  danger?: boolean;
  cast: () => Promise<unknown>;
}

function admission({ region, country, city, enterprise_codes, approvals, request, holders }: Member): Proposal {
  return {
    title: t.admit(region),
    details: [
      [country, city, ...enterprise_codes].join(' · '),
      `${t.request} ${request?.slice(0, 16)}`,
      ...holdersNeeded(holders),
    ],
    have: approvals?.have ?? 0,
    need: approvals?.need ?? 0,
    by: [],
    cast: () =>
      http.POST('/v1/members/{member}/approve', {
        params: { path: { member: region } },
        body: { request: request ?? '' },
      }),
  };
}

function memberChange(member: Member, motion: Schema['MotionView']): Proposal {
  const { have, need, by, decided, standing, location, enterprises, reason } = motion;
  const tally = { have, need, by, decided, about: member.id };
  const params = { path: { member: member.id } };
  if (standing) {
    const { title, effect, danger, cast } = standingVote(member, standing);
    return {
      ...tally,
      title,
      danger,
      details: [reason && `“${reason}”`, effect].filter(Boolean),
      cast: () => cast(reason),
    };
  }
  if (location) {
    const cast = (): Promise<unknown> => http.POST('/v1/members/{member}/location', { params, body: location });
    return { ...tally, title: t.relocate(member.region), details: [`${location.country} · ${location.city}`], cast };
  }
  return {
    ...tally,
    title: t.codes(member.region),
    details: [enterprises.join(', '), ...holdersNeeded(motion.holders)],
    cast: () => http.POST('/v1/members/{member}/enterprises', { params, body: { enterprises } }),
  };
}

function policyChange({
  admission_approvals,
  majority,
  voters,
  learners,
  ...tally
}: Schema['PolicyMotionView']): Proposal {
  return {
    ...tally,
    title: t.policy,
    details: [t.policyValues(majority ? t.majority : `${admission_approvals}`, voters, learners)],
    cast: () =>
      http.PATCH('/v1/policy', {
        body: { admission_approvals: majority ? 'majority' : admission_approvals, voters, learners },
      }),
  };
}

export function openProposals(members: Member[], policy?: Schema['PolicyView']): Proposal[] {
  return [
    ...members.filter(({ state }) => state === 'waiting').map(admission),
    ...members.flatMap((member) => member.motions?.map((motion) => memberChange(member, motion)) ?? []),
    ...(policy?.proposed?.map(policyChange) ?? []),
  ];
}

export function Proposals({ proposals }: { proposals: Proposal[] }): ReactNode {
  const { can } = useAccess();
  const members = useMembers().data ?? [];
  const self = members.find(({ connection }) => connection === 'self')?.id ?? '';
  const regionOf = (id: string): string => members.find((member) => member.id === id)?.region ?? id;
  const lines = (details: string[]): ReactNode => details.map((line) => <div key={line}>{line}</div>);
  const vote = ({ title, details, by, about, decided, danger, cast }: Proposal): ReactNode => {
    if (decided || by.includes(self)) return <Status tone="success">{decided ? t.decided : t.voted}</Status>;
    if (about === self) return null;
    return (
      <DialogButton
        label={t.vote}
        title={title}
        description={lines([...details, t.final])}
        danger={danger}
        done={w.voted}
        button={IN_ROW}
        onSubmit={cast}
      />
    );
  };
  return (
    <Rows
      label={t.proposal}
      rows={proposals}
      rowKey={({ title, details }) => [title, ...details].join('\n')}
      empty={
        <Notice icon={<CheckCircleOutlined />} title={t.empty}>
          {t.emptyHint}
        </Notice>
      }
      columns={[
        {
          title: t.proposal,
          wrap: true,
          cell: ({ title, details }) => (
            <Described note={lines(details)}>
              <strong>{title}</strong>
            </Described>
          ),
        },
        {
          title: t.votes,
          cell: ({ have, need }) => (
            <span className="limit">
              {have} / {need}
              <Meter share={have / need} label={t.votes} />
            </span>
          ),
        },
        { title: t.voters, secondary: true, cell: ({ by }) => <Chips names={by.map(regionOf)} /> },
        can('members') && actionsColumn(vote),
      ]}
    />
  );
}
