import { keepPreviousData } from '@tanstack/react-query';
import type { ReactNode } from 'react';
import { api, POLL } from '@/api/client';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { DataTable } from '@/ui/DataTable';
import { SelectFilter } from '@/ui/filters';
import { Page, Panel } from '@/ui/Page';
import { Notice } from '@/ui/states';
import { usePaging, useQueryParams } from '@/ui/url';
import { noteStates, w } from '../words';
import { CreditIncident } from './CreditIncident';
import type { Note } from './decisions';
import { noteColumns } from './NoteTable';

const t = texts({
  about: [
    "A credit note reduces a run's charge once a person at the provider approves it. Amounts are before tax.",
    '经服务方人工批准后，减免某次运行的费用。金额不含税。',
  ],
  empty: ['No credit notes', '暂无费用减免'],
  emptyHint: [
    "The buyer's finance staff ask for one on a receipt's page.",
    '购买方的财务人员可在计量凭证页面提出申请。',
  ],
});

export default function CreditNotes(): ReactNode {
  const { can } = useAccess();
  const [params] = useQueryParams();
  const paging = usePaging();
  const query = { state: noteStates.parse(params.state), ...paging.query };
  const notes = api.useQuery(
    'get',
    '/v1/credit-notes',
    { params: { query } },
    { placeholderData: keepPreviousData, ...POLL },
  );
  return (
    <Page title={w.creditNotes} description={t.about} actions={can('settle') && <CreditIncident />}>
      <Panel flush>
        <div className="toolbar">
          <SelectFilter name="state" label={common.state} options={noteStates.options()} />
        </div>
        <DataTable<Note>
          label={w.creditNotes}
          query={notes}
          paging={paging}
          rowKey={({ id }) => id}
          empty={query.state ? <Notice title={w.noMatch} /> : <Notice title={t.empty}>{t.emptyHint}</Notice>}
          columns={noteColumns(notes.data?.items ?? [], can('settle'))}
        />
      </Panel>
    </Page>
  );
}
