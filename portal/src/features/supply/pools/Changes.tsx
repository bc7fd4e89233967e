import { Alert } from 'antd';
import type { ReactNode } from 'react';
import type { Schema } from '@/api/client';
import { labels, texts } from '@/i18n';
import { common } from '@/i18n/common';
import { Rows } from '@/ui/DataTable';
import { Status, type Tone } from '@/ui/Status';
import '../supply.css';

const t = texts({ changes: ['Changes', '变更内容'], action: ['Action', '操作'] });

const actionLabel = labels({ add: ['New', '新增'], change: ['Changed', '修改'], none: ['Unchanged', '无变化'] });
const TONES: Partial<Record<string, Tone>> = { add: 'success', change: 'accent' };

function Lines({ lines }: { lines: string[] }): ReactNode {
  return (
    <ul className="list" lang="en">
      {lines.map((line, index) => (
        <li key={index}>{line}</li>
      ))}
    </ul>
  );
}

/** What the node skipped or assumed. */
export function Notes({ notes }: { notes: string[] | undefined }): ReactNode {
  return notes && notes.length > 0 && <Alert type="warning" showIcon title={<Lines lines={notes} />} />;
}

/** What a form, an import or a submission does to each pool. */
export function Changes({ pools }: { pools: Schema['ImportedPool'][] }): ReactNode {
  return (
    <Rows
      label={t.changes}
      rows={pools}
      rowKey={(row) => row.pool}
      empty={null}
      columns={[
        { title: common.pool, width: 220, cell: (row) => row.pool },
        {
          title: t.action,
          width: 140,
          cell: (row) => <Status tone={TONES[row.action] ?? 'neutral'}>{actionLabel(row.action)}</Status>,
        },
        { title: t.changes, wrap: true, cell: (row) => <Lines lines={row.changes} /> },
      ]}
    />
  );
}
