/** The values that a proposal or a dictionary release changes. Other members wrote them, so they are only ever text. */

import { Button } from 'antd';
import { useState, type ReactNode } from 'react';
import type { Schema } from '@/api/client';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { Rows } from './DataTable';
import { MISSING } from './format';
import { Notice } from './states';

const t = texts({
  changes: ['Changes', '变更内容'],
  subject: ['Entry', '条目'],
  field: ['Field', '字段'],
  before: ['Before', '变更前'],
  after: ['After', '变更后'],
  showAll: [(count: number) => `Show all ${count} changes`, (count: number) => `显示全部 ${count} 项变更`],
  showFewer: ['Show fewer', '收起'],
});

type Change = Schema['ChangeView'];

const LINES_AT_FIRST = 6;

function keyOf({ subject, field }: Change): string {
  return `${subject}\n${field}`;
}

/** One line for each change, for a table's cell or a dialog. A long list starts collapsed. */
export function ChangeLines({ changes }: { changes: Change[] }): ReactNode {
  const [isExpanded, setExpanded] = useState(false);
  const shown = isExpanded ? changes : changes.slice(0, LINES_AT_FIRST);

  return (
    <>
      {shown.map((change) => (
        <div key={keyOf(change)}>
          {change.subject} · {change.field}: {change.before != null && `${change.before} → `}
          <strong>{change.after ?? MISSING}</strong>
        </div>
      ))}
      {changes.length > LINES_AT_FIRST && (
        <Button size="small" aria-expanded={isExpanded} onClick={() => setExpanded(!isExpanded)}>
          {isExpanded ? t.showFewer : t.showAll(changes.length)}
        </Button>
      )}
    </>
  );
}

export function ChangeTable({ changes }: { changes: Change[] }): ReactNode {
  return (
    <Rows
      label={t.changes}
      rows={changes}
      rowKey={keyOf}
      empty={<Notice title={common.none} />}
      columns={[
        { title: t.subject, cell: ({ subject }) => <code>{subject}</code> },
        { title: t.field, cell: ({ field }) => <code>{field}</code> },
        { title: t.before, wrap: true, cell: ({ before }) => before ?? MISSING },
        { title: t.after, wrap: true, cell: ({ after }) => after ?? MISSING },
      ]}
    />
  );
}
