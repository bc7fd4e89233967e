/** The federation's capacity by compute class and by precision. */

import type { ReactNode } from 'react';
import { Link } from 'react-router';
import { usePools } from '@/api/lists';
import { classOptions, useTable, type Entry } from '@/features/resources/codes';
import type { Pool } from '@/features/resources/usage';
import { texts } from '@/i18n';
import { flops, milli } from '@/ui/format';
import { Meter, Panel } from '@/ui/Page';
import { Loaded, Notice } from '@/ui/states';
import { loadOf } from './load';

const t = texts({
  title: ['Capacity', '算力规模'],
  all: ['All pools', '全部资源池'],
  none: ['No region has a pool yet', '还没有区域提供资源池'],
  byClass: ['Allocated, by class', '各类算力的分配情况'],
  byPrecision: ['Peak of all chips, by precision', '各精度的加速卡峰值算力'],
  chip_milli: ['chips', '张卡'],
  cpu_milli: ['cores', '核'],
  unknown: [
    'Chips without a published peak at a precision are not counted in it.',
    '未公布某一精度峰值的加速卡不计入该精度。',
  ],
});

const PRECISIONS = ['fp64', 'fp32', 'fp16', 'bf16', 'fp8', 'int8'];

function Classes({ pools }: { pools: Pool[] }): ReactNode {
  return classOptions().map(({ value, label }) => {
    const { resource, total, allocated, share } = loadOf(pools.filter((pool) => pool.class === value));
    if (total === 0) return null;
    return (
      <div key={value} className="class-load">
        <span>{label}</span>
        <small className="muted">
          {milli(allocated)} / <strong>{milli(total)}</strong> {t[resource]}
        </small>
        <Meter share={share} label={label} tone={share > 0.9 ? 'warning' : 'accent'} />
      </div>
    );
  });
}

function Precisions({ pools, chips }: { pools: Pool[]; chips: Entry[] }): ReactNode {
  const classes = pools.flatMap((pool) => pool.classes);
  const peaks = new Map(chips.map((chip) => [chip.code, chip.peaks]));
  const rows = PRECISIONS.map((precision) => {
    const gflops = classes.map(
      (one) => ((peaks.get(one.chip_model ?? '')?.[precision] ?? 0) * one.total.chip_milli) / 1000,
    );
    return { precision, peak: 1e9 * gflops.reduce((sum, value) => sum + value, 0) };
  }).filter(({ peak }) => peak > 0);
  if (rows.length === 0) return null;
  const highest = Math.max(...rows.map(({ peak }) => peak));
  return (
    <section>
      <h3>{t.byPrecision}</h3>
      <div className="precisions">
        {rows.map(({ precision, peak }) => (
          <div key={precision}>
            <span>{precision.toUpperCase()}</span>
            <span className="peak" style={{ width: `${(100 * peak) / highest}%` }} />
            <strong>{precision === 'int8' ? flops(peak).replace('FLOPS', 'OPS') : flops(peak)}</strong>
          </div>
        ))}
      </div>
      <small className="muted">{t.unknown}</small>
    </section>
  );
}

export function Capacity(): ReactNode {
  const chips = useTable('chips').data ?? [];
  return (
    <Panel title={t.title} actions={<Link to="/resources?tab=pools">{t.all}</Link>}>
      <Loaded query={usePools()}>
        {(pools) =>
          pools.length === 0 ? (
            <Notice title={t.none} />
          ) : (
            <div className="capacity-summary">
              <section>
                <h3>{t.byClass}</h3>
                <Classes pools={pools} />
              </section>
              <Precisions pools={pools} chips={chips} />
            </div>
          )
        }
      </Loaded>
    </Panel>
  );
}
