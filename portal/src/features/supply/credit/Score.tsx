/** One score with the evidence behind it. With `?holder=`, the score that another region gives this one. */

import { useQuery } from '@tanstack/react-query';
import type { ReactNode } from 'react';
import { Link, useParams } from 'react-router';
import { body, http, POLL, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { labels, texts } from '@/i18n';
import { common } from '@/i18n/common';
import { DataTable } from '@/ui/DataTable';
import { DialogButton } from '@/ui/Dialog';
import { SelectFilter } from '@/ui/filters';
import { dateTime, MISSING, number } from '@/ui/format';
import { Facts, Page, Panel, Stat } from '@/ui/Page';
import { Loaded, Notice } from '@/ui/states';
import { Status } from '@/ui/Status';
import { usePaging, useQueryParams } from '@/ui/url';
import { ReasonField } from '../shared';
import { AppealState, evidenceLabel } from './labels';

const t = texts({
  back: ['Credit scores', '信用评分'],
  by: [(holder: string) => `As scored by ${holder}`, (holder: string) => `${holder} 给出的评分`],
  score: ['Score', '评分'],
  own: ['From own evidence', '自有记录得分'],
  others: ["Members' median", '成员评价中位数'],
  good: ['Points in favour', '正面分值'],
  bad: ['Points against', '负面分值'],
  excluded: ['Below the minimum', '低于最低分'],
  ratings: ['Ratings by other members', '其他成员的评价'],
  history: ['Evidence', '变动记录'],
  show: ['Show', '显示'],
  adverse: ['Only adverse', '仅负面记录'],
  what: ['What happened', '事项'],
  points: ['Points', '分值'],
  records: ['Records', '相关记录'],
  appeal: ['Appeal', '申诉'],
  appealHelp: [
    'Say why this entry is wrong. The region that holds it decides.',
    '请说明该记录有误的理由，由持有该记录的区域裁定。',
  ],
  none: ['No evidence yet', '暂无记录'],
  filed: ['The appeal is filed', '申诉已提交'],
});

const citationLabel = labels({
  task: ['Task', '任务'],
  receipt: ['Receipt', '计量凭证'],
  statement: ['Statement', '对账单'],
  invoice: ['Invoice', '账单'],
  order: ['Work order', '工单'],
  probe: ['Probe', '核验'],
  dispute: ['Dispute', '争议'],
  score: ['Score', '评分'],
});

type Score = Schema['CreditScore'];

function Citation({
  citation: { kind, id },
  local,
}: {
  citation: Schema['CreditCitation'];
  local: boolean;
}): ReactNode {
  const { can } = useAccess();
  const pages: Partial<Record<string, string | false>> = {
    task: can('view') && '/tasks',
    receipt: can('cost') && '/billing/receipts',
    invoice: can('cost') && '/billing/invoices',
    order: can('supply') && '/supply/orders',
  };
  const page = local && pages[kind];
  return (
    <div>
      {citationLabel(kind)}{' '}
      {page ? (
        <Link className="mono" to={`${page}/${encodeURIComponent(id)}`}>
          {id}
        </Link>
      ) : (
        <code>{id}</code>
      )}
    </div>
  );
}

function History({ score: { subject, holder } }: { score: Score }): ReactNode {
  const { region, can } = useAccess();
  const [params] = useQueryParams();
  const paging = usePaging();
  const local = holder === region;
  const query = { ...paging.query, adverse: params.show === 'adverse' };
  const history = useQuery({
    queryKey: ['credit-history', subject, holder, query],
    queryFn: () =>
      body(
        local
          ? http.GET('/v1/credit/scores/{scored}/history', { params: { path: { scored: subject }, query } })
          : http.GET('/v1/credit/holders/{member}/history', { params: { path: { member: holder }, query } }),
      ),
  });
  const appeal = ({ number: entry, points, appeal: state }: Schema['CreditEntry']): ReactNode => {
    if (state) return <AppealState state={state} />;
    const file = ({ reason }: { reason: string }): Promise<unknown> =>
      http.POST('/v1/credit/appeals', { body: { entry, reason, ...(local ? { subject } : { holder }) } });
    return (
      points < 0 &&
      can('supply') && (
        <DialogButton
          label={t.appeal}
          button={{ size: 'small' }}
          title={t.appeal}
          description={t.appealHelp}
          done={t.filed}
          onSubmit={file}
        >
          <ReasonField />
        </DialogButton>
      )
    );
  };
  const filter = (
    <SelectFilter
      name="show"
      label={t.show}
      fallback="all"
      options={[
        { value: 'all', label: common.all },
        { value: 'adverse', label: t.adverse },
      ]}
    />
  );
  return (
    <Panel title={t.history} actions={filter} flush>
      <DataTable
        label={t.history}
        query={history}
        paging={paging}
        rowKey={(row) => row.number}
        empty={<Notice title={t.none} />}
        columns={[
          { title: '#', cell: (row) => row.number },
          { title: common.time, cell: (row) => dateTime(row.at) },
          {
            title: t.what,
            wrap: true,
            cell: (row) => (
              <span className="two-lines">
                {evidenceLabel(row.kind)}
                {row.count > 1 && ` × ${row.count}`}
                <small className="muted">{row.detail}</small>
              </span>
            ),
          },
          {
            title: t.points,
            align: 'right',
            cell: (row) => (row.void ? <del>{row.points}</del> : `${row.points > 0 ? '+' : ''}${row.points}`),
          },
          { title: t.score, align: 'right', cell: (row) => `${row.score_before} → ${row.score_after}` },
          {
            title: t.records,
            cell: (row) =>
              row.citations.map((citation, index) => <Citation key={index} citation={citation} local={local} />),
          },
          { title: t.appeal, align: 'right', cell: appeal },
        ]}
      />
    </Panel>
  );
}

function ScorePage({ score }: { score: Score }): ReactNode {
  const { region, can } = useAccess();
  const self = score.subject === score.holder;
  const rating = ({ region: rater, score: value }: Schema['CreditRating']): readonly [string, ReactNode] => [
    rater,
    score.subject === region && can('inspect') ? (
      <Link to={`?holder=${encodeURIComponent(rater)}`}>{value}</Link>
    ) : (
      value
    ),
  ];
  return (
    <Page
      title={score.subject.replace('partner:', '')}
      badge={score.below_minimum && <Status tone="danger">{t.excluded}</Status>}
      description={!self && t.by(score.holder)}
      back={{ to: '/supply/credit', label: t.back }}
    >
      <div className="stats">
        <Stat label={t.score} value={score.score} />
        <Stat label={t.own} value={self ? MISSING : score.own_score} />
        <Stat label={t.others} value={score.aggregate ?? MISSING} />
        <Stat label={t.good} value={number(score.good_milli / 1000, 1)} />
        <Stat label={t.bad} value={number(score.bad_milli / 1000, 1)} />
      </div>
      {score.ratings && score.ratings.length > 0 && (
        <Panel title={t.ratings}>
          <Facts items={score.ratings.map(rating)} />
        </Panel>
      )}
      {!self && <History score={score} />}
    </Page>
  );
}

export default function ScoreRoute(): ReactNode {
  const { subject = '' } = useParams();
  const [{ holder }] = useQueryParams();
  const query = useQuery({
    queryKey: ['credit-score', subject, holder],
    queryFn: () =>
      body(
        holder
          ? http.GET('/v1/credit/holders/{member}/score', { params: { path: { member: holder } } })
          : http.GET('/v1/credit/scores/{scored}', { params: { path: { scored: subject } } }),
      ),
    ...POLL,
  });
  return <Loaded query={query}>{(score) => <ScorePage score={score} />}</Loaded>;
}
