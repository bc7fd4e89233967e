/** One pool: its terms, its server classes and, in this region, their servers. */

import type { ReactNode } from 'react';
import { Link, useParams } from 'react-router';
import { usePools } from '@/api/lists';
import { useAccess } from '@/api/session';
import { labels, texts } from '@/i18n';
import { common } from '@/i18n/common';
import { bytes, duration, milli, money, number, percent } from '@/ui/format';
import { Facts, Page, Panel } from '@/ui/Page';
import { Loaded, NotFound } from '@/ui/states';
import { accessModeName, className, useNames } from './codes';
import { MachineTerms } from './machines/Terms';
import { priceOf, priceTerms } from './prices';
import { PriceWarnings } from './PriceWarnings';
import './resources.css';
import { Servers } from './Servers';
import { spotTerms } from './spot';
import { amount, fragmentation, mainResource, PoolState, Usage, words, type Pool, type ServerClass } from './usage';

const t = texts({
  back: ['All pools', '全部资源池'],
  backend: ['Adapter', '适配器'],
  mode: ['Access mode', '接入方式'],
  ready: ['Ready in', '预计交付时间'],
  offers: ['Offers are', '报价方式'],
  runs: ['Runs', '运行数'],
  age: ['Reported', '上报时间'],
  ago: [(time: string) => `${time} ago`, (time: string) => `${time}前`],
  price: ['Price', '价格'],
  egress: ['Per GiB of egress', '跨区域传输每 GiB'],
  spot: ['Spot capacity', '抢占式算力'],
  carbon: ['Carbon intensity', '碳排放强度'],
  identifiers: ['Identifiers', '算力标识'],
  largest: ['Largest task now', '当前最大可容纳'],
  serverClass: [(name: string) => `Server class ${name}`, (name: string) => `服务器规格 ${name}`],
  each: [(count: number) => `${count} × `, (count: number) => `${count} 台，每台 `],
  cores: ['cores', '核'],
  chips: ['chips', '卡'],
  remote: ['Single servers are shown only by the region that owns them.', '单台服务器的情况仅在其所属区域可见。'],
});

const firmness = labels({
  held: ['Held by the node', '节点预留'],
  reserved: ['Reserved on the platform', '平台预留'],
  estimate: ['Estimates', '估算'],
});

function ClassPanel({ pool, serverClass }: { pool: Pool; serverClass: ServerClass }): ReactNode {
  const { region, can } = useAccess();
  const chipName = useNames('chips');
  const { per_server: each, chip_model: chip, largest_fit: largest } = serverClass;
  const hardware = [
    chip && `${milli(each.chip_milli)} × ${chipName(chip)}`,
    `${milli(each.cpu_milli)} ${t.cores}`,
    bytes(each.memory_bytes),
  ];
  const main = mainResource(each);
  const resources = (['chip_milli', 'cpu_milli', 'memory_bytes', 'storage_bytes'] as const).filter(
    (resource) => each[resource] > 0,
  );
  return (
    <Panel
      title={t.serverClass(serverClass.name)}
      description={`${t.each(serverClass.servers)}(${hardware.filter(Boolean).join(', ')})`}
    >
      <div className="stack">
        <Facts
          items={[
            ...resources.map(
              (resource) => [words[resource], <Usage classes={[serverClass]} resource={resource} />] as const,
            ),
            [t.largest, `${amount(main, largest[main])} ${main === 'chip_milli' ? t.chips : t.cores}`],
            [words.fragmentation, <span title={words.fragmentationHelp}>{percent(fragmentation([serverClass]))}</span>],
            [
              t.price,
              !pool.unpriced &&
                priceTerms({ ...priceOf(pool, serverClass), ...(!chip && { chip_hour_micro: 0 }) }, pool.currency),
              'line',
            ],
          ]}
        />
        {pool.region === region && can('inspect') && <Servers pool={pool} serverClass={serverClass} />}
      </div>
    </Panel>
  );
}

function PoolPage({ pool }: { pool: Pool }): ReactNode {
  const { region, can } = useAccess();
  const backend =
    pool.backend && can('inspect') ? (
      <Link to={`/admin/adapters/${encodeURIComponent(pool.backend)}`}>{pool.backend}</Link>
    ) : (
      pool.backend
    );
  return (
    <Page title={pool.name} badge={<PoolState pool={pool} />} back={{ to: '/resources?tab=pools', label: t.back }}>
      {can('pools') && <PriceWarnings pools={[pool]} />}
      <Panel>
        <Facts
          items={[
            [
              common.region,
              <Link to={`/resources?tab=pools&region=${encodeURIComponent(pool.region)}`}>{pool.region}</Link>,
            ],
            [words.class, className(pool.class)],
            [t.mode, pool.access_mode && accessModeName(pool.access_mode)],
            [t.backend, backend],
            [t.ready, pool.ready_in_s != null && duration(pool.ready_in_s * 1000)],
            [t.offers, firmness(pool.firmness)],
            [t.runs, pool.runs != null && number(pool.runs)],
            [t.age, pool.region !== region && t.ago(duration(pool.age_ms))],
            [t.egress, pool.egress_gib_micro ? money(pool.egress_gib_micro, pool.currency) : null],
            [t.spot, pool.spot && spotTerms(pool.spot)],
            [t.carbon, pool.carbon_g_per_kwh != null && `${pool.carbon_g_per_kwh} g/kWh`],
            [
              t.identifiers,
              pool.identifiers.length > 0 &&
                pool.identifiers.map((key) => (
                  <Link key={key} className="truncate mono" to={`/resources/identifiers/${key}`}>
                    {key}
                  </Link>
                )),
            ],
          ]}
        />
      </Panel>
      {pool.classes.map((one) => (
        <ClassPanel key={one.name} pool={pool} serverClass={one} />
      ))}
      {pool.region === region && can('inspect') && <MachineTerms pool={pool.name} backend={pool.backend} />}
      <small className="muted">
        {words.fragmentation}: {words.fragmentationHelp} {pool.region !== region && t.remote}
      </small>
    </Page>
  );
}

export default function PoolRoute(): ReactNode {
  const params = useParams();
  return (
    <Loaded query={usePools()}>
      {(pools) => {
        const pool = pools.find(({ region, name }) => region === params.region && name === params.pool);
        return pool ? <PoolPage pool={pool} /> : <NotFound />;
      }}
    </Loaded>
  );
}
