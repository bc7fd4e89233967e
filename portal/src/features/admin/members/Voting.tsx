/** Whether a member's votes count, and whether enough members are reachable to decide. */

import { Alert } from 'antd';
import type { ReactNode } from 'react';
import type { Schema } from '@/api/client';
import { language, texts } from '@/i18n';
import { chineseStep } from '@/i18n/alerts';
import { MISSING } from '@/ui/format';
import { NodeDetail } from '@/ui/NodeDetail';
import { Time } from '@/ui/Time';
import { Described, NodeText } from '../parts';
import { useGovernance, votingStates } from './governance';

const t = texts({
  shrinking: ['The voting margin is shrinking', '表决余量正在减少'],
  lost: ['No vote can pass', '任何表决都无法通过'],
  probationEnds: ['Ends', '考察期结束：'],
  becomesDormant: ['Becomes dormant', '转为休眠：'],
  dormant: ['Until its node returns', '节点恢复后重新计入'],
});

/** Renders nothing while the margin is sufficient. */
export function MarginAlert(): ReactNode {
  const governance = useGovernance().data;
  if (!governance || governance.margin === 'sufficient') return null;

  const { margin, counted, reachable, need, summary, next_step } = governance;
  const description = (
    <>
      {language.get() === 'zh' && (
        <div>
          {`计入表决的 ${counted} 个成员中有 ${reachable} 个可达，每项决议需要 ${need} 票。`}
          {chineseStep(`voting_margin_${margin}`)}
        </div>
      )}
      <NodeDetail>
        <div>
          <NodeText text={summary} />
        </div>
        <NodeText text={next_step} />
      </NodeDetail>
    </>
  );

  return <Alert type={margin === 'lost' ? 'error' : 'warning'} showIcon title={t[margin]} description={description} />;
}

function nextChange({ voting, changes_at }: Schema['ElectorView']): ReactNode {
  if (voting === 'dormant') return t.dormant;
  if (!changes_at) return null;

  return (
    <>
      {voting === 'probation' ? t.probationEnds : t.becomesDormant} <Time value={changes_at} />
    </>
  );
}

/** A member's part in votes, and when that changes. An expelled member has no `elector`. */
export function VotingStatus({ elector }: { elector?: Schema['ElectorView'] }): ReactNode {
  if (!elector) return MISSING;
  return <Described note={nextChange(elector)}>{votingStates.status(elector.voting)}</Described>;
}
