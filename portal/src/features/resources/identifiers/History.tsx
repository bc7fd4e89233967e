/** An identifier's revisions, newest first, each with what it changed. */

import { useQuery } from '@tanstack/react-query';
import type { ReactNode } from 'react';
import { http } from '@/api/client';
import { allPages } from '@/api/lists';
import { labels, texts } from '@/i18n';
import { common } from '@/i18n/common';
import { Rows } from '@/ui/DataTable';
import { dateTime, MISSING } from '@/ui/format';
import { Panel } from '@/ui/Page';
import { Loaded, Notice } from '@/ui/states';
import { fieldLabel, PARTS, segmentsOf } from './segments';

const t = texts({
  title: ['History', '变更历史'],
  revision: ['Revision', '修订'],
  change: ['Change', '变更'],
  differences: ['Differences', '差异'],
});

const changeLabel = labels({
  registered: ['Registered', '注册'],
  revised: ['Revised', '修订'],
  retired: ['Retired', '注销'],
});

function Differences({ before, after }: { before?: string; after: string }): ReactNode {
  const [old, now] = [segmentsOf(before ?? after), segmentsOf(after)];
  const changed = PARTS.flatMap((part) => [...part.fields]).filter((field) => old[field] !== now[field]);
  if (changed.length === 0) return MISSING;
  return changed.map((field) => (
    <div key={field} className="cpi-change">
      {fieldLabel(field)} <del className="mono tone-danger">{old[field] ?? MISSING}</del> →{' '}
      <ins className="mono tone-success">{now[field] ?? MISSING}</ins>
    </div>
  ));
}

export function History({ id, revision }: { id: string; revision: number }): ReactNode {
  const history = useQuery({
    queryKey: ['all', '/v1/identifiers/{key}/history', id, revision],
    queryFn: () =>
      allPages((query) => http.GET('/v1/identifiers/{key}/history', { params: { path: { key: id }, query } })),
  });
  return (
    <Panel title={t.title} flush>
      <Loaded query={history}>
        {(revisions) => (
          <Rows
            label={t.title}
            rows={revisions.map((row, index) => ({ ...row, before: revisions[index - 1]?.cpi })).reverse()}
            rowKey={(row) => row.revision}
            empty={<Notice title={common.none} />}
            columns={[
              { title: t.revision, width: 100, cell: (row) => row.revision },
              { title: t.change, width: 140, cell: (row) => changeLabel(row.change) },
              { title: common.time, width: 200, cell: (row) => dateTime(row.committed_at) },
              { title: t.differences, wrap: true, cell: (row) => <Differences before={row.before} after={row.cpi} /> },
            ]}
          />
        )}
      </Loaded>
    </Panel>
  );
}
