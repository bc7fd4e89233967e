/** The tables of the active dictionary release, and all releases. */

import type { ReactNode } from 'react';
import { useAccess } from '@/api/session';
import { labels, texts } from '@/i18n';
import { common } from '@/i18n/common';
import { Rows, type Column } from '@/ui/DataTable';
import { SearchFilter } from '@/ui/filters';
import { bytes, flops, MISSING } from '@/ui/format';
import { Page, Panel } from '@/ui/Page';
import { Loaded, Notice } from '@/ui/states';
import { Chip, Status } from '@/ui/Status';
import { TabLinks } from '@/ui/TabLinks';
import { useQueryParams } from '@/ui/url';
import { nameOf, useTable, type Entry, type Table } from './codes';
import { PublishRelease, Releases } from './Releases';

const t = texts({
  title: ['Dictionary', '数据字典'],
  description: [
    'The codes that identifiers are made of. Any member can add one, and a change to one needs a vote.',
    '算力标识所用的代码。任何成员都可以新增代码，修改现有代码则须经表决。',
  ],
  search: ['Code or name', '代码或名称'],
  code: ['Code', '代码'],
  vendor: ['Vendor', '厂商'],
  kind: ['Kind', '类别'],
  memory: ['Memory', '显存'],
  power: ['Power', '功耗'],
  country: ['Country or area', '国家或地区'],
  expired: [(day: string) => `Expired ${day}`, (day: string) => `已于 ${day} 失效`],
  none: ['No code matches', '没有符合条件的代码'],
});

const TABLES: Table[] = [
  'chips',
  'cities',
  'industries',
  'resource_types',
  'service_types',
  'server_types',
  'chip_types',
];

const tabLabel = labels({
  chips: ['Chips', '芯片'],
  cities: ['Cities', '城市'],
  industries: ['Industries', '行业'],
  resource_types: ['Resource types', '资源类型'],
  service_types: ['Service types', '服务类型'],
  server_types: ['Server types', '服务器类型'],
  chip_types: ['Chip types', '芯片类别'],
  releases: ['Releases', '版本'],
});

function chipColumns(): Column<Entry>[] {
  const peak = (precision: string): Column<Entry> => ({
    title: precision.toUpperCase(),
    align: 'right',
    sorter: (a, b) => (a.peaks?.[precision] ?? 0) - (b.peaks?.[precision] ?? 0),
    cell: ({ peaks }) => (peaks?.[precision] ? flops(peaks[precision] * 1e9) : MISSING),
  });
  return [
    { title: t.vendor, cell: (entry) => entry.vendor },
    { title: t.kind, cell: (entry) => <Chip>{entry.kind}</Chip> },
    ...['fp64', 'fp32', 'fp16'].map(peak),
    { title: t.memory, align: 'right', cell: (entry) => bytes(entry.memory_bytes) },
    { title: t.power, align: 'right', cell: (entry) => (entry.tdp_w ? `${entry.tdp_w} W` : MISSING) },
  ];
}

function Entries({ table }: { table: Table }): ReactNode {
  const [{ q = '' }] = useQueryParams();
  const matches = (entry: Entry): boolean =>
    [entry.code, entry.name, entry.name_zh, entry.vendor].some((text) =>
      text?.toLowerCase().includes(q.trim().toLowerCase()),
    );
  const name = (entry: Entry): ReactNode => (
    <span className="row" title={entry.source}>
      {nameOf(entry)}
      {entry.valid_to && <Status tone="neutral">{t.expired(entry.valid_to)}</Status>}
      {entry.successor && <code>→ {entry.successor}</code>}
    </span>
  );
  return (
    <>
      <div className="toolbar">
        <SearchFilter name="q" label={t.search} />
      </div>
      <Loaded query={useTable(table)}>
        {(entries) => (
          <Rows
            label={tabLabel(table)}
            rows={entries.filter(matches)}
            rowKey={(entry) => entry.code}
            empty={<Notice title={t.none} />}
            columns={[
              { title: t.code, width: 160, cell: (entry) => <code>{entry.code}</code> },
              { title: common.name, cell: name },
              table === 'cities' && { title: t.country, cell: (entry) => entry.country },
              ...(table === 'chips' ? chipColumns() : []),
            ]}
          />
        )}
      </Loaded>
    </>
  );
}

export default function Dictionary(): ReactNode {
  const { can } = useAccess();
  const [{ tab = 'chips' }] = useQueryParams();
  const table = TABLES.find((name) => name === tab);
  return (
    <Page title={t.title} description={t.description} actions={can('dictionary') && <PublishRelease />}>
      <TabLinks
        label={t.title}
        current={table ?? 'releases'}
        tabs={[...TABLES, 'releases'].map((key) => ({ key, label: tabLabel(key) }))}
      />
      <Panel flush>{table ? <Entries key={table} table={table} /> : <Releases />}</Panel>
    </Page>
  );
}
