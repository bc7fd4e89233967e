/** Searches the registry. */

import { keepPreviousData } from '@tanstack/react-query';
import { Button, Input } from 'antd';
import type { ReactNode } from 'react';
import { Link, useNavigate } from 'react-router';
import { api } from '@/api/client';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { DataTable } from '@/ui/DataTable';
import { SelectFilter } from '@/ui/filters';
import { MISSING, number } from '@/ui/format';
import { Page, Panel } from '@/ui/Page';
import { Notice } from '@/ui/states';
import { Time } from '@/ui/Time';
import { usePaging, useQueryParams } from '@/ui/url';
import { className, classOptions, nameOf, useNames, useTable, type Entry } from '../codes';
import { words } from '../usage';
import { namesChip, ResolvedChip } from './ResolvedChip';
import { chipsOf, fieldLabel, segmentsOf } from './segments';
import { IdentifierState, stateLabel } from './state';

const t = texts({
  title: ['Identifiers', '算力标识'],
  description: ["The federation's registry of computing resources.", '联邦内全部算力资源的注册表。'],
  search: ['Key, cpi: prefix, or a filter such as chip_count >= 8', '标识键、cpi: 前缀或筛选式，如 chip_count >= 8'],
  decode: ['Decode', '解析标识'],
  register: ['Register', '注册标识'],
  key: ['Key', '标识键'],
  owner: ['Owner', '所属区域'],
  changed: ['Changed', '更新时间'],
  none: ['No identifier matches', '没有符合条件的算力标识'],
  noneHelp: ['A pool gets its identifiers when it is added.', '添加资源池时会自动注册其算力标识。'],
});

/** Reads the search text as a prefix, a stable key or a filter expression. */
function interpret(text: string): { prefix?: string; filter?: string } {
  if (/^cpi:/i.test(text)) return { prefix: `cpi:${text.slice(4).toUpperCase()}` };
  return { filter: /^[0-9a-z]{26}$/i.test(text) ? `key = ${text.toUpperCase()}` : text || undefined };
}

function options(entries: Entry[] | undefined): { value: string; label: string }[] {
  return entries?.map((entry) => ({ value: entry.code, label: nameOf(entry) })) ?? [];
}

export default function Identifiers(): ReactNode {
  const { can } = useAccess();
  const navigate = useNavigate();
  const [params, change] = useQueryParams();
  const paging = usePaging();
  const [chips, cities] = [useTable('chips').data, useTable('cities').data];
  const [chipName, cityName] = [useNames('chips'), useNames('cities')];

  const { prefix, filter } = interpret(params.q?.trim() ?? '');
  const chosen = ['class', 'chip', 'city']
    .filter((name) => params[name])
    .map((name) => `${name} = ${JSON.stringify(params[name])}`);
  const all = [...chosen, ...(filter ? [chosen.length ? `(${filter})` : filter] : [])].join(' and ');
  const query = api.useQuery(
    'get',
    '/v1/identifiers',
    { params: { query: { ...paging.query, prefix, filter: all || undefined, state: params.state } } },
    { placeholderData: keepPreviousData },
  );

  const actions = (
    <>
      <Button onClick={() => navigate('decode')}>{t.decode}</Button>
      {can('identifiers') && (
        <Button type="primary" onClick={() => navigate('new')}>
          {t.register}
        </Button>
      )}
    </>
  );
  return (
    <Page title={t.title} description={t.description} actions={actions}>
      <Panel flush>
        <div className="toolbar">
          {/* Sent on Enter, because half an expression is an error. */}
          <Input.Search
            key={params.q}
            style={{ flex: '1 1 380px', width: 'auto' }}
            aria-label={common.search}
            placeholder={t.search}
            defaultValue={params.q}
            onSearch={(q) => change({ q })}
          />
          <SelectFilter name="class" label={words.class} options={classOptions()} />
          <SelectFilter
            name="chip"
            label={fieldLabel('chip_model')}
            options={options(chips?.filter((chip) => chip.kind !== 'CPU'))}
          />
          <SelectFilter name="city" label={fieldLabel('city')} options={options(cities)} />
          <SelectFilter
            name="state"
            label={common.state}
            fallback="active"
            options={['active', 'retired', 'all', 'pending'].map((value) => ({ value, label: stateLabel(value) }))}
          />
        </div>
        {prefix && namesChip(prefix) && <ResolvedChip cpi={prefix} />}
        <DataTable
          label={t.title}
          query={query}
          paging={paging}
          rowKey={(row) => row.key + row.owner}
          empty={<Notice title={t.none}>{t.noneHelp}</Notice>}
          columns={[
            {
              title: t.key,
              cell: (row) => (
                <Link className="mono" to={row.key} title={row.cpi}>
                  {row.key}
                </Link>
              ),
            },
            { title: common.state, cell: (row) => <IdentifierState identifier={row} /> },
            { title: t.owner, cell: (row) => row.owner_region },
            { title: fieldLabel('city'), cell: (row) => cityName(segmentsOf(row.cpi).city ?? MISSING) },
            { title: words.class, cell: (row) => className(segmentsOf(row.cpi).resource_type ?? MISSING) },
            {
              title: fieldLabel('chips'),
              cell: (row) =>
                chipsOf(segmentsOf(row.cpi))
                  .map(({ model, count }) => `${number(count)} × ${chipName(model)}`)
                  .join(', ') || MISSING,
            },
            { title: words.servers, align: 'right', cell: (row) => segmentsOf(row.cpi).servers ?? MISSING },
            {
              title: t.changed,
              secondary: true,
              cell: (row) => <Time value={row.committed_at ?? row.pending?.since} />,
            },
          ]}
        />
      </Panel>
    </Page>
  );
}
