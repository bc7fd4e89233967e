/** A change to pools that waits for a review, or has had one. */

import { Alert } from 'antd';
import type { ReactNode } from 'react';
import { useParams } from 'react-router';
import { api, http, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { DialogButton } from '@/ui/Dialog';
import { dateTime } from '@/ui/format';
import { Facts, Page, Panel } from '@/ui/Page';
import { Loaded } from '@/ui/states';
import { PartnerLink, ReasonField, words } from '../shared';
import { Changes, Notes } from './Changes';
import { names, sourceLabel, State } from './labels';

const t = texts({
  title: [(id: number) => `Submission ${id}`, (id: number) => `报送单 ${id}`],
  back: ['Submissions', '报送审核'],
  sender: ['Sent by', '报送人'],
  note: ['Note', '备注'],
  decider: ['Decided by', '处理人'],
  changes: ['Changes', '变更内容'],
  stale: [
    'One of its pools has changed since it was sent, so it can no longer be approved.',
    '报送后相关资源池已发生变更，无法再批准。',
  ],
  approveHelp: ['The changes apply at once.', '批准后变更立即生效。'],
  withdraw: ['Withdraw', '撤回'],
  withdrawn: ['The submission is withdrawn', '提交已撤回'],
  rejected: ['The submission is rejected', '提交已驳回'],
  approved: ['The submission is approved', '提交已批准'],
});

type View = Schema['SubmissionView'];

function Actions({ submission }: { submission: View }): ReactNode {
  const { can } = useAccess();
  const decide =
    (verb: 'approve' | 'reject' | 'withdraw') =>
    (decision: Schema['SubmissionDecision']): Promise<unknown> =>
      http.POST(`/v1/pool-submissions/{id}/${verb}`, { params: { path: { id: `${submission.id}` } }, body: decision });
  const title = (verb: string): string => `${verb}: ${t.title(submission.id)}`;
  if (!can('pools'))
    return (
      can('supply') && (
        <DialogButton
          danger
          label={t.withdraw}
          title={title(t.withdraw)}
          done={t.withdrawn}
          onSubmit={decide('withdraw')}
        />
      )
    );
  return (
    <>
      <DialogButton
        danger
        label={words.reject}
        title={title(words.reject)}
        done={t.rejected}
        onSubmit={decide('reject')}
      >
        <ReasonField />
      </DialogButton>
      <DialogButton
        label={words.approve}
        button={{ type: 'primary', disabled: submission.stale }}
        title={title(words.approve)}
        description={t.approveHelp}
        done={t.approved}
        onSubmit={decide('approve')}
      />
    </>
  );
}

export default function Submission(): ReactNode {
  const { id = '' } = useParams();
  return (
    <Loaded query={api.useQuery('get', '/v1/pool-submissions/{id}', { params: { path: { id } } })}>
      {(view) => (
        <Page
          title={t.title(view.id)}
          badge={<State state={view.state} />}
          back={{ to: '/supply/pools?tab=submissions', label: t.back }}
          actions={view.state === 'pending' && <Actions submission={view} />}
        >
          {view.stale && <Alert type="warning" showIcon title={t.stale} />}
          <Panel>
            <Facts
              items={[
                [t.sender, view.submitted_by],
                [words.partner, view.partner && <PartnerLink name={view.partner} />],
                [common.time, dateTime(view.submitted_at)],
                [names.source, sourceLabel(view.source)],
                [words.file, view.file],
                [t.note, view.note],
                [t.decider, view.decided_by],
                [common.reason, view.reason],
              ]}
            />
          </Panel>
          <Notes notes={view.notes} />
          <Panel title={t.changes} flush>
            <Changes pools={view.changes ?? []} />
          </Panel>
        </Page>
      )}
    </Loaded>
  );
}
