import { Alert, Form, Select } from 'antd';
import type { ReactNode } from 'react';
import { Link } from 'react-router';
import { http, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { DialogButton } from '@/ui/Dialog';
import { Stat } from '@/ui/Page';
import { Loaded } from '@/ui/states';
import { useProposals } from './governance';
import { numbers, useMembers, usePolicy, w } from './roster';
import { Rules } from './Rules';

const t = texts({
  approvals: ['Votes per decision', '每项决议所需票数'],
  approvalsHint: [
    'To suspend, resume or expel a member, or to change this policy or a dictionary entry. An admission may need fewer.',
    '适用于暂停、恢复、除名成员，以及修改本策略或字典条目。接纳成员所需票数可以更少。',
  ],
  majority: ['Majority', '过半数'],
  voters: ['Registry voters', '注册表投票者'],
  votersHint: ['More than half of them must be reachable to register anything.', '须有过半数可达，才能写入注册表。'],
  learners: ['Standbys', '候补成员'],
  learnersHint: ['They are ready to replace a voter that is lost.', '投票者失联时可随时递补。'],
  alone: [
    'Any single member can admit, suspend or expel another. Choose a majority if several organisations take part.',
    '任何一个成员都可以单独接纳、暂停或除名其他成员。如有多个机构参与，建议改为过半数。',
  ],
  propose: ['Propose a change', '提议修改'],
  vote: ['Vote for it', '投票赞成'],
  pending: ['See the proposed changes', '查看待表决的修改'],
});

function Propose({ policy }: { policy: Schema['PolicyView'] }): ReactNode {
  const { admission_approvals, majority, voters, learners } = policy;
  return (
    <DialogButton<Schema['PolicyRequest'], unknown>
      label={t.propose}
      title={t.propose}
      description={w.votesNeeded(admission_approvals)}
      confirm={t.vote}
      done={w.voted}
      initialValues={{ admission_approvals: majority ? 'majority' : admission_approvals, voters, learners }}
      onSubmit={(body) => http.PATCH('/v1/policy', { body })}
    >
      <Form.Item name="admission_approvals" label={t.approvals} extra={t.approvalsHint}>
        <Select<string | number> options={[{ value: 'majority', label: t.majority }, ...numbers(1, 64)]} />
      </Form.Item>
      <div className="fields">
        <Form.Item name="voters" label={t.voters}>
          <Select options={numbers(1, 7, 2)} />
        </Form.Item>
        <Form.Item name="learners" label={t.learners}>
          <Select options={numbers(0, 8)} />
        </Form.Item>
      </div>
    </DialogButton>
  );
}

export function FederationPolicy(): ReactNode {
  const { can } = useAccess();
  const active = useMembers().data?.filter(({ state }) => state === 'active').length ?? 0;
  const hasProposals = useProposals().data?.some(({ kind }) => kind === 'policy');

  return (
    <Loaded query={usePolicy()}>
      {(policy) => (
        <>
          {policy.admission_approvals === 1 && active >= 3 && <Alert type="warning" showIcon title={t.alone} />}
          <div className="stats">
            <Stat
              label={t.approvals}
              value={policy.majority ? `${t.majority} (${policy.admission_approvals})` : policy.admission_approvals}
              note={t.approvalsHint}
            />
            <Stat label={t.voters} value={policy.voters} note={t.votersHint} />
            <Stat label={t.learners} value={policy.learners} note={t.learnersHint} />
          </div>
          <div className="row">
            {can('members') && <Propose policy={policy} />}
            {hasProposals && <Link to="?tab=votes">{t.pending}</Link>}
          </div>
          <Rules />
        </>
      )}
    </Loaded>
  );
}
