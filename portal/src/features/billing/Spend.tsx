/** Spend and income over time, from the receipts that both parties signed. */

import { keepPreviousData, useQuery, type UseQueryResult } from '@tanstack/react-query';
import { Segmented } from 'antd';
import type { ReactNode } from 'react';
import { Link } from 'react-router';
import { choices, useProjectNames } from '@/api/choices';
import { http, POLL, type Schema } from '@/api/client';
import { allPages } from '@/api/lists';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { Chart } from '@/ui/Chart';
import { Rows } from '@/ui/DataTable';
import { enumeration } from '@/ui/enumeration';
import { SelectFilter } from '@/ui/filters';
import { compact, MISSING, money, percent } from '@/ui/format';
import { Meter, Page, Panel, Stat } from '@/ui/Page';
import { Loaded, Notice } from '@/ui/states';
import { useQueryParams } from '@/ui/url';
import { Totals } from './amounts';
import { Balances, BalanceStats } from './Balances';
import { exact, rounded } from './currency';
import { ExportCharges } from './ExportCharges';
import { overTime, type Interval } from './series';
import { w } from './words';

const t = texts({
  title: ['Spend and income', '收支概览'],
  about: [
    'Amounts that both parties have signed, before tax and rebates. The chart includes the use of this region’s own pools.',
    '双方已签名确认的金额，不含税费和返利。图表包含本区域自有资源池的用量。',
  ],
  buyer: ['Bought from other regions', '向其他区域购入'],
  provider: ['Sold to other regions', '向其他区域售出'],
  own: ['Use of own pools', '自有资源池用量'],
  range: ['Period', '时间范围'],
  by: ['Group by', '分组'],
  share: ['Share', '占比'],
  others: ['Others', '其他'],
  noChip: ['No accelerator', '无加速芯片'],
  overTime: ['Amounts over time', '金额趋势'],
  empty: ['Nothing was charged in this period', '此时间范围内没有费用'],
  emptyHint: [
    'A run in a pool with prices appears once its receipt is signed.',
    '在已定价资源池中的运行，会在计量凭证签名后显示在这里。',
  ],
});

const flows = enumeration({ buyer: ['Spend', '支出'], provider: ['Income', '收入'] });
const ranges = enumeration({
  hour: ['24 hours', '24 小时'],
  day: ['31 days', '31 天'],
  month: ['12 months', '12 个月'],
});
const lately = enumeration({
  hour: ['In the last 24 hours', '最近 24 小时'],
  day: ['In the last 31 days', '最近 31 天'],
  month: ['In the last 12 months', '最近 12 个月'],
});
const dimensions = enumeration({
  project: ['Project', '项目'],
  region: ['Region', '区域'],
  buyer: ['Buyer', '购买方'],
  pool: ['Pool', '资源池'],
  chip: ['Chip', '芯片'],
});

type Side = Schema['ReceiptSide'];
type Row = Schema['CostRow'];

const DIMENSIONS = { buyer: ['project', 'region', 'pool', 'chip'], provider: ['buyer', 'pool', 'chip'] } as const;
/** A chart shows so many groups, and one series for the others. */
const NAMED_SERIES = 7;

interface Selection {
  side: Side;
  interval: Interval;
  project?: string;
  /** Only the pools of this region. */
  region?: string;
  /** Without what this region provided to itself. */
  except_region?: string;
  by?: string;
}

interface Report extends Selection {
  /** The largest groups and the sum of the others, in each period. */
  rows: Row[];
  /** Each group over all periods. */
  byGroup: Row[];
  /** All groups over all periods. */
  totals: Row[];
}

async function readCost(query: Selection & { total?: boolean; top?: number }): Promise<Row[]> {
  const rows = await allPages((page) => http.GET('/v1/reports/cost', { params: { query: { ...query, ...page } } }));
  return rows.filter((row) => row.amount_micro !== 0);
}

/** The rows come with their selection, because the previous ones stay on screen while others load. */
function useReport(selection: Selection): UseQueryResult<Report> {
  return useQuery({
    queryKey: ['cost', selection],
    queryFn: async () => {
      const [rows, byGroup, totals] = await Promise.all([
        readCost({ ...selection, top: NAMED_SERIES }),
        readCost({ ...selection, total: true }),
        readCost({ ...selection, total: true, by: undefined }),
      ]);
      return { ...selection, rows, byGroup, totals };
    },
    placeholderData: keepPreviousData,
    ...POLL,
  });
}

function TotalStat({ label, ...selection }: Selection & { label: string }): ReactNode {
  const { data } = useQuery({
    queryKey: ['cost-total', selection],
    queryFn: () => readCost({ ...selection, total: true }),
    ...POLL,
  });

  const note = [selection.project, lately.label(selection.interval)].filter(Boolean).join(' · ');
  return <Stat label={label} value={data ? <Totals totals={data} /> : MISSING} note={note} />;
}

function Breakdown({ interval, by = '', currency, ...report }: Report & { currency: string }): ReactNode {
  const isShown = (row: Row): boolean => row.currency === currency;
  const ranked = report.byGroup.filter(isShown).sort((a, b) => b.amount_micro - a.amount_micro);
  const { periods, groups } = overTime(report.rows.filter(isShown), ranked, interval, by);

  const total = report.totals.find(isShown)?.amount_micro;
  const share = (row: Row): number => (total ? row.amount_micro / total : 0);
  const nameOf = (row: Row): string => row.group[by] ?? '';
  const title = (name: string): string => name || (by === 'chip' ? t.noChip : common.none);
  return (
    <>
      <div className="spend-chart">
        <Chart
          label={`${t.overTime} (${currency})`}
          kind="bar"
          stacked
          height={280}
          categories={periods}
          series={groups.map(({ name, values }) => ({ name: name === undefined ? t.others : title(name), values }))}
          format={(micro) => money(micro, currency)}
          formatAxis={(micro) => compact(micro / 1e6)}
        />
      </div>
      <Rows
        label={dimensions.label(by)}
        rows={ranked}
        rowKey={nameOf}
        empty={null}
        columns={[
          {
            title: dimensions.label(by),
            cell: (row) =>
              by === 'project' && nameOf(row) ? (
                <Link to={`/billing/receipts?project=${encodeURIComponent(nameOf(row))}`}>{nameOf(row)}</Link>
              ) : (
                title(nameOf(row))
              ),
          },
          {
            title: t.share,
            width: '40%',
            secondary: true,
            cell: (row) => (
              <div className="share">
                <Meter share={share(row)} label={title(nameOf(row))} />
                {percent(share(row))}
              </div>
            ),
          },
          {
            title: w.amount,
            align: 'right',
            cell: ({ amount_micro }) => (
              <span title={exact(amount_micro, currency)}>{rounded(amount_micro, currency)}</span>
            ),
          },
        ]}
      />
    </>
  );
}

export default function Spend(): ReactNode {
  const { can, region } = useAccess();
  const [params, change] = useQueryParams();
  const projects = useProjectNames().filter((name) => can('cost', name));
  const regionWide = can('cost');
  const side = (regionWide && flows.parse(params.side)) || 'buyer';
  const interval = ranges.parse(params.interval) ?? 'day';
  const by = DIMENSIONS[side].find((name) => name === params.by) ?? DIMENSIONS[side][0];
  const project = side === 'buyer' ? params.project : undefined;
  const cost = useReport({ side, interval, by, project });
  const currencies = [...new Set(cost.data?.rows.map((row) => row.currency))].sort();
  const currency = currencies.find((code) => code === params.currency) ?? currencies[0];

  const actions = (
    <>
      <Segmented
        aria-label={t.range}
        options={ranges.options()}
        value={interval}
        onChange={(value) => change({ interval: value })}
      />
      <ExportCharges />
    </>
  );
  return (
    <Page title={t.title} description={t.about} actions={actions}>
      <div className="stats">
        {regionWide ? (
          <>
            <TotalStat label={t.buyer} except_region={region} side="buyer" interval={interval} project={project} />
            <TotalStat label={t.provider} except_region={region} side="provider" interval={interval} />
            <TotalStat label={t.own} region={region} side="buyer" interval={interval} project={project} />
            <BalanceStats />
          </>
        ) : (
          <TotalStat label={flows.label('buyer')} side="buyer" interval={interval} project={project} />
        )}
      </div>
      <Panel flush>
        <div className="toolbar">
          {regionWide && (
            <Segmented
              aria-label={w.side}
              options={flows.options()}
              value={side}
              onChange={(value) => change({ side: value, by: null, project: null })}
            />
          )}
          <SelectFilter name="by" label={t.by} options={choices(DIMENSIONS[side], dimensions.label)} fallback={by} />
          {side === 'buyer' && <SelectFilter name="project" label={common.project} options={choices(projects)} />}
          <span className="spacer" />
          {currencies.length > 1 ? (
            <Segmented
              aria-label={w.currency}
              options={currencies}
              value={currency}
              onChange={(value) => change({ currency: value })}
            />
          ) : (
            <span className="muted">{currency}</span>
          )}
        </div>
        <Loaded query={cost}>
          {(report) =>
            currency ? <Breakdown {...report} currency={currency} /> : <Notice title={t.empty}>{t.emptyHint}</Notice>
          }
        </Loaded>
      </Panel>
      {regionWide && <Balances />}
    </Page>
  );
}
