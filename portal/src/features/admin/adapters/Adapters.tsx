import type { ReactNode } from 'react';
import { Link } from 'react-router';
import { api, POLL, type Schema } from '@/api/client';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { DataTable } from '@/ui/DataTable';
import { MISSING } from '@/ui/format';
import { Page, Panel } from '@/ui/Page';
import { Notice } from '@/ui/states';
import { usePaging } from '@/ui/url';
import { Chips, NodeLines } from '../parts';
import { adapterOrigin, health, w } from './words';

const t = texts({
  about: ["The backends that run the work of this region's pools.", '负责执行本区域各资源池任务的后端。'],
  notes: ['Problems', '问题'],
  empty: ['No adapters', '暂无适配器'],
  emptyHint: [
    "Add one to the node's configuration, or with causeway adapter register.",
    '可在节点配置中添加，或使用 causeway adapter register 注册。',
  ],
});

export default function Adapters(): ReactNode {
  const paging = usePaging();
  const adapters = api.useQuery('get', '/v1/adapters', { params: { query: paging.query } }, POLL);
  return (
    <Page title={w.adapters} description={t.about}>
      <Panel flush>
        <DataTable<Schema['AdapterView']>
          label={w.adapters}
          query={adapters}
          paging={paging}
          rowKey={({ name }) => name}
          empty={<Notice title={t.empty}>{t.emptyHint}</Notice>}
          columns={[
            {
              title: common.name,
              cell: ({ name }) => <Link to={`/admin/adapters/${encodeURIComponent(name)}`}>{name}</Link>,
            },
            { title: common.state, cell: health },
            { title: w.backend, cell: ({ backend, version }) => `${backend} ${version}` },
            { title: w.origin, secondary: true, cell: ({ origin }) => adapterOrigin(origin) },
            { title: w.pools, wrap: true, secondary: true, cell: ({ pools }) => <Chips names={pools} /> },
            adapters.data?.items.some(({ ready }) => !ready) === true && {
              title: t.notes,
              wrap: true,
              cell: ({ ready, notes }) => (ready ? MISSING : <NodeLines lines={notes} />),
            },
          ]}
        />
      </Panel>
    </Page>
  );
}
