import { DownloadOutlined } from '@ant-design/icons';
import { keepPreviousData } from '@tanstack/react-query';
import { Button } from 'antd';
import type { ReactNode } from 'react';
import { Link } from 'react-router';
import { api } from '@/api/client';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { DataTable } from '@/ui/DataTable';
import { dateTime, MISSING, number } from '@/ui/format';
import { Page, Panel } from '@/ui/Page';
import { Notice } from '@/ui/states';
import { Chip } from '@/ui/Status';
import { usePaging } from '@/ui/url';
import { Described } from '../parts';
import { AuditFilters, useAuditFilter } from './AuditFilters';
import { Verify } from './Verify';
import { action, outcomes, w, type Entry } from './words';

const t = texts({
  about: [
    'Every change made through this node, and every denial, in a signed hash chain.',
    '经本节点进行的每次变更和每次拒绝，均记录在带签名的哈希链中。',
  ],
  action: ['Action', '操作'],
  exportLines: ['Export JSON lines', '导出 JSON Lines'],
  empty: ['No records match', '没有符合条件的记录'],
  partial: ['No match in this part of the log', '这一段日志中没有匹配的记录'],
  partialHint: ['Go to the next page to search older records.', '请翻到下一页，继续搜索更早的记录。'],
});

function what(entry: Entry): ReactNode {
  const { seq, path, count } = entry;
  return (
    <Described
      note={
        path && (
          <span className="mono truncate wide-only" title={path}>
            {path}
          </span>
        )
      }
    >
      {seq ? <Link to={`/admin/audit/${seq}`}>{action(entry)}</Link> : action(entry)}{' '}
      {count && <Chip>× {number(count)}</Chip>}
    </Described>
  );
}

export default function Audit(): ReactNode {
  const { region } = useAccess();
  const filter = useAuditFilter();
  const paging = usePaging();
  const entries = api.useQuery(
    'get',
    '/v1/audit',
    { params: { query: { ...filter, ...paging.query } } },
    { placeholderData: keepPreviousData },
  );
  const exported = (label: string, format: 'csv' | 'jsonl'): ReactNode => (
    <Button
      icon={<DownloadOutlined aria-hidden />}
      href={`/v1/audit:export?${new URLSearchParams({ ...filter, csv: `${format === 'csv'}` })}`}
      download={`audit-${region}.${format}`}
    >
      {label}
    </Button>
  );
  const actions = (
    <>
      {exported(common.exportCsv, 'csv')}
      {exported(t.exportLines, 'jsonl')}
      <Verify />
    </>
  );
  return (
    <Page title={w.log} description={t.about} actions={actions}>
      <Panel flush>
        <AuditFilters />
        <DataTable<Entry>
          label={w.log}
          query={entries}
          paging={paging}
          rowKey={({ seq, time, trace_id }) => seq ?? `${time} ${trace_id}`}
          empty={
            entries.data?.next_page_token ? (
              <Notice title={t.partial}>{t.partialHint}</Notice>
            ) : (
              <Notice title={t.empty} />
            )
          }
          columns={[
            { title: t.action, cell: what },
            { title: w.outcome, cell: ({ outcome }) => (outcome ? outcomes.status(outcome) : MISSING) },
            { title: common.user, cell: ({ principal }) => principal || MISSING },
            { title: common.project, secondary: true, cell: ({ project }) => project ?? MISSING },
            { title: w.address, secondary: true, cell: ({ address }) => address ?? MISSING },
            { title: common.time, align: 'right', cell: ({ time }) => dateTime(time) },
          ]}
        />
      </Panel>
    </Page>
  );
}
