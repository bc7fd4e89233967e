/** The open proposals of every kind, and this region's votes on them. */

import { CheckCircleOutlined } from '@ant-design/icons';
import { Button } from 'antd';
import type { ReactNode } from 'react';
import { http, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { useAction } from '@/ui/actions';
import { ChangeLines } from '@/ui/Changes';
import { Rows } from '@/ui/DataTable';
import { DialogButton } from '@/ui/Dialog';
import { enumeration } from '@/ui/enumeration';
import { Meter } from '@/ui/Page';
import { actionsColumn, IN_ROW } from '@/ui/rowActions';
import { Notice } from '@/ui/states';
import { Time } from '@/ui/Time';
import { Described, NodeText } from '../parts';
import type { Proposal } from './governance';
import { holdersNeeded, w } from './roster';
import { standingTexts } from './standing';

const t = texts({
  proposal: ['Proposal', '提案'],
  proposer: ['Proposed by', '提案方'],
  votes: ['Votes', '票数'],
  inFavour: [(regions: string) => `For: ${regions}`, (regions: string) => `赞成：${regions}`],
  against: [(regions: string) => `Against: ${regions}`, (regions: string) => `反对：${regions}`],
  expires: ['Expires', '过期时间'],
  passesByItself: ['Then it passes by itself', '届时自动通过'],
  voteFor: ['Vote for it', '赞成'],
  voteAgainst: ['Vote against it', '反对'],
  changeVote: ['Change your vote', '更改投票'],
  noVote: ['This region has no vote', '本区域无表决权'],
  final: ['Once the proposal has passed, a vote cannot be changed.', '提案通过后，投票无法更改。'],
  admit: [(region: string) => `Admit ${region}`, (region: string) => `接纳 ${region} 加入`],
  endProbation: [(region: string) => `End the probation of ${region}`, (region: string) => `结束 ${region} 的考察期`],
  probationEffect: [
    'Its votes then count. After one vote against, it needs as many votes as any decision.',
    '此后该成员的投票将被计入。只要有一票反对，所需票数即与其他决议相同。',
  ],
  codes: [
    (region: string) => `Change the enterprise codes of ${region}`,
    (region: string) => `修改 ${region} 的企业代码`,
  ],
  relocate: [(region: string) => `Correct the location of ${region}`, (region: string) => `更正 ${region} 的位置`],
  policy: ["Change the federation's policy", '修改联邦策略'],
  recover: [
    (region: string) => `Recover the registry from the copy of ${region}`,
    (region: string) => `用 ${region} 的副本恢复注册表`,
  ],
  recoverEffect: ['Changes that this copy lacks are lost.', '该副本中没有的变更将会丢失。'],
  dictionary: ['Change the dictionary', '修改数据字典'],
  empty: ['Nothing waits for a vote', '没有待表决的事项'],
  emptyHint: ['Join requests and proposals of any member appear here.', '加入申请和各成员发起的提案会显示在这里。'],
});

const states = enumeration<Schema['ProposalState']>({
  open: ['Open', '表决中', 'accent'],
  rejected: ['Rejected', '已否决', 'danger'],
  decided: ['Decided', '已通过', 'success'],
  passed: ['Passed', '已生效', 'success'],
  withdrawn: ['Withdrawn', '已撤回'],
});

const ownVotes = enumeration<Schema['VoteChoice']>({
  for: ['You voted for it', '已赞成', 'success'],
  against: ['You voted against it', '已反对', 'warning'],
});

/** An alert names a proposal by this many digits of its id. */
const SHORT_ID_DIGITS = 12;

interface Wording {
  title: string;
  effect?: string;
  danger?: boolean;
}

function wording(proposal: Proposal): Wording {
  const region = proposal.region ?? '';

  switch (proposal.kind) {
    case 'admission':
      return { title: t.admit(region) };
    case 'probation':
      return { title: t.endProbation(region), effect: t.probationEffect };
    case 'suspension':
      return standingTexts('suspend', region);
    case 'resumption':
      return standingTexts('resume', region);
    case 'expulsion':
      return standingTexts('expel', region);
    case 'enterprises':
      return { title: t.codes(region) };
    case 'location':
      return { title: t.relocate(region) };
    case 'policy':
      return { title: t.policy };
    case 'recovery':
      return { title: t.recover(region), effect: t.recoverEffect, danger: true };
    case 'dictionary':
      return { title: t.dictionary };
    default:
      return { title: proposal.summary };
  }
}

function Details({ proposal }: { proposal: Proposal }): ReactNode {
  const { id, kind, summary, changes, warnings = [], reason, holders } = proposal;
  const { effect } = wording(proposal);

  // For the other kinds, the node's summary only repeats the title.
  const needsSummary = kind === 'dictionary' || kind === 'recovery';

  return (
    <div className="proposal-details">
      {needsSummary && <NodeText text={summary} />}
      <ChangeLines changes={changes} />
      {warnings.map((warning) => (
        <div key={warning}>
          <NodeText text={warning} />
        </div>
      ))}
      {reason && <div>“{reason}”</div>}
      {effect && <div>{effect}</div>}
      {holdersNeeded(holders).map((line) => (
        <div key={line}>{line}</div>
      ))}
      <div className="mono" title={id}>
        {id.slice(0, SHORT_ID_DIGITS)}
      </div>
    </div>
  );
}

function Tally({ proposal }: { proposal: Proposal }): ReactNode {
  const { have, need, in_favour, against } = proposal;

  return (
    <span className="limit">
      {have} / {need}
      <Meter share={have / need} label={t.votes} />
      {in_favour.length > 0 && <small className="muted">{t.inFavour(in_favour.join(', '))}</small>}
      {against.length > 0 && <small className="muted">{t.against(against.join(', '))}</small>}
    </span>
  );
}

function Ballot({ proposal }: { proposal: Proposal }): ReactNode {
  const { id, state, own_vote, can_vote } = proposal;
  const { title, danger } = wording(proposal);

  const cast = (vote: Schema['VoteChoice']): Promise<unknown> =>
    http.POST('/v1/proposals/{id}/vote', { params: { path: { id } }, body: { vote } });
  const voteAgainst = useAction(() => cast('against'), w.voted);

  // Only a region that voted against a rejected proposal can open it again.
  const mayReopen = state === 'rejected' && own_vote === 'against';
  if (state !== 'open' && !mayReopen) return null;
  if (!can_vote && !own_vote) return <span className="muted">{t.noVote}</span>;

  // A vote for a proposal may be the deciding one, which cannot be undone, so it is confirmed.
  const description = (
    <div className="stack">
      <Details proposal={proposal} />
      {t.final}
    </div>
  );

  return (
    <>
      {own_vote !== 'for' && (
        <DialogButton
          label={mayReopen ? t.changeVote : t.voteFor}
          confirm={t.voteFor}
          title={title}
          description={description}
          danger={danger}
          done={w.voted}
          button={IN_ROW}
          onSubmit={() => cast('for')}
        />
      )}
      {own_vote !== 'against' && (
        <Button {...IN_ROW} loading={voteAgainst.pending} onClick={() => voteAgainst.run()}>
          {t.voteAgainst}
        </Button>
      )}
    </>
  );
}

export function Proposals({ proposals }: { proposals: Proposal[] }): ReactNode {
  const { can } = useAccess();

  return (
    <Rows
      label={t.proposal}
      rows={proposals}
      rowKey={({ id }) => id}
      empty={
        <Notice icon={<CheckCircleOutlined />} title={t.empty}>
          {t.emptyHint}
        </Notice>
      }
      columns={[
        {
          title: t.proposal,
          width: '40%',
          wrap: true,
          cell: (proposal) => (
            <Described note={<Details proposal={proposal} />}>
              <span className="row">
                <strong>{wording(proposal).title}</strong>
                {proposal.state !== 'open' && states.status(proposal.state)}
                {proposal.own_vote && ownVotes.status(proposal.own_vote)}
              </span>
            </Described>
          ),
        },
        {
          title: t.proposer,
          cell: ({ proposer, opened_at }) => <Described note={<Time value={opened_at} />}>{proposer}</Described>,
        },
        { title: t.votes, wrap: true, cell: (proposal) => <Tally proposal={proposal} /> },
        {
          title: t.expires,
          cell: ({ kind, state, expires_at }) =>
            state !== 'rejected' && (
              <Described note={kind === 'probation' && expires_at && t.passesByItself}>
                <Time value={expires_at} />
              </Described>
            ),
        },
        can('members') && actionsColumn((proposal: Proposal) => <Ballot proposal={proposal} />),
      ]}
    />
  );
}
