import type { ReactNode } from 'react';
import { Link } from 'react-router';
import { api, POLL } from '@/api/client';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { DataTable } from '@/ui/DataTable';
import { number } from '@/ui/format';
import { Notice } from '@/ui/states';
import { Status } from '@/ui/Status';
import { Time } from '@/ui/Time';
import { usePaging } from '@/ui/url';
import { definitionPath, PartnerLink, words } from '../shared';
import { names, sourceLabel, State } from './labels';

const t = texts({
  none: ['No pools', '暂无资源池'],
  noneHelp: ['Add one with the form, or import a spreadsheet.', '可通过表单添加，或导入表格。'],
});

/** The pools of this region, or of one of its partners. */
export function Definitions({ partner }: { partner?: string }): ReactNode {
  const paging = usePaging();
  return (
    <DataTable
      label={names.title}
      query={api.useQuery('get', '/v1/pool-definitions', { params: { query: { ...paging.query, partner } } }, POLL)}
      paging={paging}
      rowKey={(row) => row.name}
      empty={<Notice title={t.none}>{t.noneHelp}</Notice>}
      columns={[
        { title: common.pool, cell: (row) => <Link to={definitionPath(row.name)}>{row.name}</Link> },
        {
          title: common.state,
          cell: (row) => (row.blocked ? <Status tone="warning">{names.blocked}</Status> : <State state={row.state} />),
        },
        { title: words.backend, cell: (row) => row.definition.backend },
        !partner && { title: words.partner, cell: (row) => <PartnerLink name={row.definition.partner} /> },
        {
          title: names.servers,
          align: 'right',
          cell: (row) => number(row.definition.classes?.reduce((count, one) => count + one.servers, 0)),
        },
        { title: names.source, cell: (row) => sourceLabel(row.source) },
        !partner && { title: names.changed, secondary: true, cell: (row) => <Time value={row.defined_at} /> },
      ]}
    />
  );
}
