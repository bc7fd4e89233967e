import type { ReactNode } from 'react';
import { api, http, POLL, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { DataTable } from '@/ui/DataTable';
import { DialogButton } from '@/ui/Dialog';
import { Panel } from '@/ui/Page';
import { Notice } from '@/ui/states';
import { Time } from '@/ui/Time';
import { usePaging } from '@/ui/url';
import { ReasonField, words } from '../shared';
import { AppealState, SubjectLink } from './labels';

const t = texts({
  title: ['Appeals', '申诉'],
  subject: ['About', '对象'],
  entry: ['Entry', '记录'],
  at: [
    (entry: number, holder: string) => `No. ${entry} at ${holder}`,
    (entry: number, holder: string) => `${holder} 的第 ${entry} 条`,
  ],
  filed: ['Filed', '提交'],
  decision: ['Decision', '裁定'],
  uphold: ['Uphold', '支持申诉'],
  upholdHelp: ['The evidence no longer counts, and the score is computed again.', '该记录将作废，评分将重新计算。'],
  rejectHelp: ['The evidence stays. The appellant sees your reason.', '该记录将保留，申诉方可看到驳回原因。'],
  none: ['No appeals', '暂无申诉'],
  noneHelp: ["An entry in a score's history can be appealed there.", '可在评分的变动记录中对某条记录提出申诉。'],
  upheld: ['The appeal is upheld', '申诉已成立'],
  rejected: ['The appeal is rejected', '申诉已驳回'],
});

function Decision({ appeal }: { appeal: Schema['AppealView'] }): ReactNode {
  const { can, region } = useAccess();
  if (appeal.state !== 'open' || appeal.holder !== region || !can('partners')) return appeal.decision;
  const decide =
    (uphold: boolean) =>
    ({ reason }: { reason?: string }): Promise<unknown> =>
      http.POST('/v1/credit/appeals/{appeal}/decision', {
        params: { path: { appeal: appeal.id } },
        body: { uphold, reason: reason || null },
      });
  return (
    <span className="row row-actions">
      <DialogButton
        label={t.uphold}
        button={{ size: 'small' }}
        title={t.uphold}
        description={t.upholdHelp}
        done={t.upheld}
        onSubmit={decide(true)}
      >
        <ReasonField optional />
      </DialogButton>
      <DialogButton
        danger
        label={words.reject}
        button={{ size: 'small' }}
        title={words.reject}
        description={t.rejectHelp}
        done={t.rejected}
        onSubmit={decide(false)}
      >
        <ReasonField />
      </DialogButton>
    </span>
  );
}

export function Appeals(): ReactNode {
  const paging = usePaging();
  return (
    <Panel flush>
      <DataTable
        label={t.title}
        query={api.useQuery('get', '/v1/credit/appeals', { params: { query: paging.query } }, POLL)}
        paging={paging}
        rowKey={(row) => row.id}
        empty={<Notice title={t.none}>{t.noneHelp}</Notice>}
        columns={[
          { title: t.subject, cell: (row) => <SubjectLink subject={row.subject} /> },
          { title: t.entry, cell: (row) => t.at(row.entry, row.holder) },
          { title: common.state, cell: (row) => <AppealState state={row.state} /> },
          { title: common.reason, wrap: true, cell: (row) => row.reason },
          {
            title: t.filed,
            cell: (row) => (
              <span className="two-lines">
                {row.filed_by}
                <small className="muted">
                  <Time value={row.filed_at} />
                </small>
              </span>
            ),
          },
          { title: t.decision, align: 'right', wrap: true, cell: (row) => <Decision appeal={row} /> },
        ]}
      />
    </Panel>
  );
}
