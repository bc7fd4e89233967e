/** The federation's price list, and all regions' pools. */

import type { ReactNode } from 'react';
import { Link } from 'react-router';
import { usePools } from '@/api/lists';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { Rows } from '@/ui/DataTable';
import { SearchFilter, SelectFilter } from '@/ui/filters';
import { MISSING, number } from '@/ui/format';
import { Page, Panel, Stat } from '@/ui/Page';
import { Loaded, Notice } from '@/ui/states';
import { Chip } from '@/ui/Status';
import { TabLinks } from '@/ui/TabLinks';
import { useQueryParams } from '@/ui/url';
import { className, classOptions, useNames } from './codes';
import { offersOf, priceRange } from './offers';
import { PriceList } from './PriceList';
import { unitPrice } from './prices';
import './resources.css';
import { acceptsWork, amount, poolPath, PoolState, sum, Usage, words, type Pool } from './usage';

const t = texts({
  more: ['In more detail:', '更多信息：'],
  identifiers: ['Identifiers of the machines', '机器的算力标识'],
  dictionary: ['Dictionary of codes', '代码字典'],
  title: ['Prices', '价格'],
  description: ['What you can run on, when it can start, and what it costs.', '可用的算力、启动时间及价格。'],
  prices: ['Price list', '价目表'],
  search: ['Pool or chip', '资源池或芯片'],
  pools: ['Pools', '资源池'],
  inRegions: [
    (count: number) => `in ${count} ${count === 1 ? 'region' : 'regions'}`,
    (count: number) => `分布于 ${count} 个区域`,
  ],
  free: [(free: string) => `${free} free`, (free: string) => `空闲 ${free}`],
  here: ['this region', '本区域'],
  price: ['Price per hour', '每小时价格'],
  perChip: ['/ chip', '/ 卡'],
  perCore: ['/ core', '/ 核'],
  none: ['No pools', '没有资源池'],
  noneHelp: ['No pool matches. Pools are added under Supply.', '没有符合条件的资源池。可在“供给”中添加资源池。'],
});

function chipModels(pool: Pool): string[] {
  return [...new Set(pool.classes.flatMap((one) => one.chip_model ?? []))];
}

function Totals({ pools }: { pools: Pool[] }): ReactNode {
  const classes = pools.flatMap((pool) => pool.classes);
  const open = pools.filter(acceptsWork).flatMap((pool) => pool.classes);
  return (
    <div className="stats">
      <Stat
        label={t.pools}
        value={number(pools.length)}
        note={t.inRegions(new Set(pools.map((pool) => pool.region)).size)}
      />
      <Stat label={words.servers} value={number(classes.reduce((count, one) => count + one.servers, 0))} />
      {(['chip_milli', 'cpu_milli', 'memory_bytes'] as const).map((resource) => (
        <Stat
          key={resource}
          label={words[resource]}
          value={amount(resource, sum(classes, 'total', resource))}
          note={t.free(amount(resource, sum(open, 'free', resource)))}
        />
      ))}
    </div>
  );
}

function Price({ pool }: { pool: Pool }): ReactNode {
  const chips = chipModels(pool).length > 0;
  const prices = pool.classes.filter((one) => !chips || one.chip_model).map((one) => unitPrice(pool, one));
  if (pool.unpriced || prices.length === 0) return MISSING;
  return (
    <>
      {priceRange(prices, pool.currency)} <small className="muted">{chips ? t.perChip : t.perCore}</small>
    </>
  );
}

export default function Capacity(): ReactNode {
  const query = usePools();
  const chipName = useNames('chips');
  const { region: home } = useAccess();
  const [{ q = '', region, class: wanted, tab }] = useQueryParams();
  const regions = [...new Set(query.data?.map((pool) => pool.region))].sort();
  const has = (text: string): boolean => text.toLowerCase().includes(q.trim().toLowerCase());
  const isSought = (model: string): boolean => has(model) || has(chipName(model));
  const matches = (pool: Pool): boolean =>
    (!region || pool.region === region) &&
    (!wanted || pool.class === wanted) &&
    (has(pool.name) || chipModels(pool).some(isSought));
  const pools = (query.data ?? [])
    .filter(matches)
    .sort((a, b) => Number(b.region === home) - Number(a.region === home) || a.region.localeCompare(b.region));
  const firsts = new Set(pools.filter((pool, index) => pools[index - 1]?.region !== pool.region));
  const offers = offersOf(
    pools.map((pool) => ({
      ...pool,
      classes: pool.classes.filter((one) => has(pool.name) || isSought(one.chip_model ?? '')),
    })),
  );
  const view = tab === 'pools' ? 'pools' : 'prices';
  const tabs = (['prices', 'pools'] as const).map((key) => ({ key, label: t[key] }));
  const empty = <Notice title={t.none}>{t.noneHelp}</Notice>;

  return (
    <Page title={t.title} description={t.description}>
      <TabLinks label={t.title} current={view} tabs={tabs} />
      {view === 'pools' && query.data && <Totals pools={pools} />}
      <Panel flush>
        <div className="toolbar">
          <SearchFilter name="q" label={t.search} />
          <SelectFilter
            name="region"
            label={common.region}
            options={regions.map((value) => ({ value, label: value }))}
          />
          <SelectFilter name="class" label={words.class} options={classOptions()} />
        </div>
        <Loaded query={query}>
          {() =>
            view === 'prices' ? (
              <PriceList offers={offers} empty={empty} />
            ) : (
              <Rows
                label={t.pools}
                rows={pools}
                rowKey={(pool) => `${pool.region}/${pool.name}`}
                empty={empty}
                columns={[
                  {
                    title: common.region,
                    cell: (pool) =>
                      firsts.has(pool) ? (
                        <span className="two-lines">
                          <strong>{pool.region}</strong>
                          {pool.region === home && <small className="muted">{t.here}</small>}
                        </span>
                      ) : (
                        <span className="muted">{pool.region}</span>
                      ),
                  },
                  {
                    title: common.pool,
                    cell: (pool) => (
                      <span className="two-lines">
                        <Link to={poolPath(pool.region, pool.name)}>{pool.name}</Link>
                        <small className="muted">{className(pool.class)}</small>
                      </span>
                    ),
                  },
                  { title: common.state, cell: (pool) => <PoolState pool={pool} /> },
                  {
                    title: words.chip_milli,
                    cell: (pool) => (
                      <span className="two-lines">
                        {chipModels(pool).map((code) => (
                          <Chip key={code}>{chipName(code)}</Chip>
                        ))}
                        <Usage classes={pool.classes} resource="chip_milli" />
                      </span>
                    ),
                  },
                  { title: words.cpu_milli, cell: (pool) => <Usage classes={pool.classes} resource="cpu_milli" /> },
                  { title: t.price, align: 'right', cell: (pool) => <Price pool={pool} /> },
                ]}
              />
            )
          }
        </Loaded>
      </Panel>
      <small className="row muted">
        {t.more} <Link to="/resources/identifiers">{t.identifiers}</Link>
        <Link to="/resources/dictionary">{t.dictionary}</Link>
      </small>
    </Page>
  );
}
