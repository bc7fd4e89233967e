/** The credit scores that this region gives, with their appeals, probes and formula. */

import type { ReactNode } from 'react';
import { api, POLL } from '@/api/client';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { CodeBlock } from '@/ui/Copy';
import { DataTable, Rows } from '@/ui/DataTable';
import { MISSING, number } from '@/ui/format';
import { Facts, Meter, Page, Panel } from '@/ui/Page';
import { Loaded, Notice } from '@/ui/states';
import { Status } from '@/ui/Status';
import { usePaging } from '@/ui/url';
import { UrlTabs } from '@/ui/UrlTabs';
import { words } from '../shared';
import { Appeals } from './Appeals';
import { evidenceLabel, SubjectLink } from './labels';
import { Probes } from './Probes';

const t = texts({
  title: ['Credit scores', '信用评分'],
  description: [
    'How reliable each provider has been, from 0 to 1000. The score is a term of the ranking.',
    '各提供方的履约可靠程度（0 至 1000），是调度排序的一项依据。',
  ],
  scores: ['Scores', '评分'],
  appeals: ['Appeals', '申诉'],
  probes: ['Probes', '资源核验'],
  formula: ['Formula', '计算公式'],
  member: ['Member', '成员'],
  self: ['This region, as others rate it', '本区域（他人评价）'],
  score: ['Score', '评分'],
  own: ['From own evidence', '本区域记录得分'],
  others: ["Members' median", '成员评价中位数'],
  evidence: ['Evidence', '依据'],
  excluded: ['Below the minimum', '低于最低分'],
  none: ['No scores', '暂无评分'],
  newcomer: ['Score of a newcomer', '新成员初始分'],
  halfLife: ['Half-life of evidence', '记录半衰期'],
  horizon: ['Evidence expires after', '记录有效期'],
  days: [(days: number) => `${days} days`, (days: number) => `${days} 天`],
  minimum: ["This region's minimum", '本区域最低分'],
  points: ['Points', '分值'],
});

function Scores(): ReactNode {
  const { region } = useAccess();
  const paging = usePaging();
  return (
    <Panel flush>
      <DataTable
        label={t.scores}
        query={api.useQuery('get', '/v1/credit/scores', { params: { query: paging.query } }, POLL)}
        paging={paging}
        rowKey={(row) => row.subject}
        empty={<Notice title={t.none} />}
        columns={[
          { title: common.name, cell: (row) => <SubjectLink subject={row.subject} /> },
          {
            title: words.kind,
            cell: (row) => (row.subject === region ? t.self : row.member ? t.member : words.partner),
          },
          {
            title: t.score,
            cell: (row) => (
              <span className="row">
                <span className="score">
                  <strong>{row.score}</strong>
                  <Meter share={row.score / 1000} label={t.score} tone={row.below_minimum ? 'danger' : 'accent'} />
                </span>
                {row.below_minimum && <Status tone="danger">{t.excluded}</Status>}
              </span>
            ),
          },
          {
            title: t.own,
            align: 'right',
            secondary: true,
            cell: (row) => (row.subject === region ? MISSING : row.own_score),
          },
          { title: t.others, align: 'right', secondary: true, cell: (row) => row.aggregate ?? MISSING },
          {
            title: t.evidence,
            wrap: true,
            cell: (row) =>
              row.evidence.map(({ kind, count }) => `${evidenceLabel(kind)} × ${number(count)}`).join(' · ') || MISSING,
          },
        ]}
      />
    </Panel>
  );
}

function Formula(): ReactNode {
  return (
    <Loaded query={api.useQuery('get', '/v1/credit/formula')}>
      {(formula) => (
        <div className="with-aside">
          <Panel title={t.formula}>
            <div className="stack">
              <CodeBlock text={formula.formula} />
              <Facts
                items={[
                  [t.newcomer, formula.newcomer],
                  [t.halfLife, t.days(formula.half_life_days)],
                  [t.horizon, t.days(formula.horizon_days)],
                  [t.minimum, formula.minimum],
                ]}
              />
            </div>
          </Panel>
          <Panel flush>
            <Rows
              label={t.points}
              rows={formula.kinds}
              rowKey={(row) => row.kind}
              empty={null}
              columns={[
                { title: t.evidence, wrap: true, cell: (row) => evidenceLabel(row.kind) },
                { title: t.points, align: 'right', cell: (row) => `${row.effect === 'good' ? '+' : '−'}${row.points}` },
              ]}
            />
          </Panel>
        </div>
      )}
    </Loaded>
  );
}

export default function Credit(): ReactNode {
  return (
    <Page title={t.title} description={t.description}>
      <UrlTabs
        tabs={[
          { key: 'scores', label: t.scores, children: <Scores /> },
          { key: 'appeals', label: t.appeals, children: <Appeals /> },
          { key: 'probes', label: t.probes, children: <Probes /> },
          { key: 'formula', label: t.formula, children: <Formula /> },
        ]}
      />
    </Page>
  );
}
