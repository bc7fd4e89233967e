/** Any figure of the reports, over time and by any dimension. */

import { CloseOutlined, DownloadOutlined } from '@ant-design/icons';
import { useQuery } from '@tanstack/react-query';
import { Button, Input } from 'antd';
import type { ReactNode } from 'react';
import { useAccess } from '@/api/session';
import { accessModeName, className, useNames } from '@/features/resources/codes';
import { labels, pick, texts } from '@/i18n';
import { common } from '@/i18n/common';
import { Chart } from '@/ui/Chart';
import { Rows, type Column } from '@/ui/DataTable';
import { downloadCsv } from '@/ui/download';
import { SelectFilter } from '@/ui/filters';
import { MISSING } from '@/ui/format';
import { Page, Panel } from '@/ui/Page';
import { Loaded, Notice } from '@/ui/states';
import { TabLinks } from '@/ui/TabLinks';
import { useQueryParams } from '@/ui/url';
import { currencyOf, dimensionLabel, fetchRows, REPORTS, valueOf, type Figure, type Report, type Row } from './reports';
import { trend, type Interval } from './series';

const t = texts({
  title: ['Analysis', '运营分析'],
  description: ['Trends and distributions of capacity, tasks, usage and cost.', '容量、任务、用量和费用的趋势与分布。'],
  figure: ['Figure', '指标'],
  by: ['By', '维度'],
  interval: ['Per', '粒度'],
  currency: ['Currency', '币种'],
  free: ['Free of charge', '免费'],
  from: ['From', '从'],
  to: ['To', '至'],
  trend: ['Trend', '趋势'],
  distribution: ['Distribution', '分布'],
  largest: [(count: number) => `The largest ${count}`, (count: number) => `前 ${count} 项`],
  totals: ['All figures for the whole period', '整个时段的全部指标'],
  totalsHelp: [
    'Choose a row to narrow the page to it. A dash is a figure that is undefined or incomplete.',
    '点击某行可只看该项。短横线表示该指标无定义或数据不全。',
  ],
  clear: [(filter: string) => `Remove the filter ${filter}`, (filter: string) => `移除筛选 ${filter}`],
  none: ['Nothing in this period', '该时段没有数据'],
  noneHelp: ['Choose other dates, or remove a filter.', '请选择其他日期，或移除筛选条件。'],
});

const intervalLabel = labels({ hour: ['Hour', '小时'], day: ['Day', '天'], month: ['Month', '月'] });
const INTERVALS: Interval[] = ['hour', 'day', 'month'];
const RANKED_MAX = 12;

/** Usage of pools without a price has the code `XXX`, which is not shown. */
function unitOf(currency = ''): string {
  return currency === 'XXX' ? '' : currency;
}

/** Writes the same units and column names as `causeway report --csv`. */
function exportRows(report: Report, by: string, rows: Row[]): void {
  const money = rows.some(currencyOf);
  const header = [
    'period',
    by,
    ...report.figures.map(({ column, field }) => column ?? field),
    ...(money ? ['currency'] : []),
  ];
  const lines = rows.map((row) => [
    row.period.name,
    row.group[by],
    ...report.figures.map((figure) => valueOf(row, figure)),
    ...(money ? [currencyOf(row)] : []),
  ]);
  downloadCsv(`causeway-${report.key}-by-${by}.csv`, [header, ...lines]);
}

function DateFilter({ name, label }: { name: string; label: string }): ReactNode {
  const [params, change] = useQueryParams();
  return (
    <Input
      type="date"
      style={{ width: 184 }}
      aria-label={label}
      prefix={<span className="muted">{label}</span>}
      defaultValue={params[name]}
      // While a year is being typed, the field reports years such as 0020.
      onChange={({ target: { value } }) => /^(2\d{3}-|$)/.test(value) && change({ [name]: value })}
    />
  );
}

function figureColumn(figure: Figure): Column<Row> {
  return {
    title: pick(figure.label),
    align: 'right',
    sorter: (a, b) => (valueOf(a, figure) ?? 0) - (valueOf(b, figure) ?? 0),
    cell: (row) => {
      const value = valueOf(row, figure);
      return value === null ? MISSING : `${figure.format(value)} ${unitOf(currencyOf(row))}`.trim();
    },
  };
}

function ReportView({ report }: { report: Report }): ReactNode {
  const [params, change] = useQueryParams();
  const [chipName, cityName] = [useNames('chips'), useNames('cities')];
  const figure = report.figures.find(({ field }) => field === params.figure) ?? report.figures[0];
  const by = report.dimensions.find((name) => name === params.by) ?? 'region';
  const interval = INTERVALS.find((name) => name === params.interval) ?? (params.from ? 'day' : 'hour');
  const filters = report.dimensions.filter((name) => name !== 'buyer' && params[name]);
  const query = {
    ...Object.fromEntries(filters.map((name) => [name, params[name]])),
    by,
    interval,
    from: params.from,
    to: params.to,
  };
  const result = useQuery({
    queryKey: ['report', report.key, query],
    queryFn: ({ signal }) =>
      Promise.all([fetchRows(report, query, signal), fetchRows(report, { ...query, total: true }, signal)]),
    refetchInterval: 30_000,
  });

  const [periods = [], totals = []] = result.data ?? [];
  const currencies = [...new Set(totals.flatMap((row) => currencyOf(row) ?? []))].sort();
  const currency = currencies.find((code) => code === params.currency) ?? currencies[0];
  const charted = (row: Row): boolean => currencyOf(row) === currency;
  const names = new Map([
    ['chip', chipName],
    ['city', cityName],
    ['class', className],
    ['access_mode', accessModeName],
  ]);
  const nameIn = (dimension: string, value?: string): string =>
    value ? (names.get(dimension)?.(value) ?? value) : common.none;
  const groupName = (row: Row): string => nameIn(by, row.group[by]);
  const ranked = totals.filter(charted).sort((a, b) => (valueOf(b, figure) ?? 0) - (valueOf(a, figure) ?? 0));
  const top = ranked.slice(0, RANKED_MAX);
  const subject = `${pick(figure.label)}${unitOf(currency) && ` (${currency})`}`;
  const scale = { format: figure.format, formatAxis: figure.formatAxis, height: 320 };
  const groupCell = (row: Row): ReactNode =>
    by === 'buyer' || !row.group[by] ? (
      groupName(row)
    ) : (
      <Button type="link" size="small" style={{ padding: 0 }} onClick={() => change({ [by]: row.group[by] })}>
        {groupName(row)}
      </Button>
    );

  return (
    <>
      <div className="row">
        {report.figures.length > 1 && (
          <SelectFilter
            name="figure"
            label={t.figure}
            fallback={figure.field}
            options={report.figures.map(({ field, label }) => ({ value: field, label: pick(label) }))}
          />
        )}
        <SelectFilter
          name="by"
          label={t.by}
          fallback={by}
          options={report.dimensions.map((value) => ({ value, label: dimensionLabel(value) }))}
        />
        <SelectFilter
          name="interval"
          label={t.interval}
          fallback={interval}
          options={INTERVALS.map((value) => ({ value, label: intervalLabel(value) }))}
        />
        {currencies.length > 1 && (
          <SelectFilter
            name="currency"
            label={t.currency}
            fallback={currency}
            options={currencies.map((value) => ({ value, label: unitOf(value) || t.free }))}
          />
        )}
        <DateFilter name="from" label={t.from} />
        <DateFilter name="to" label={t.to} />
        {filters.map((name) => {
          const text = `${dimensionLabel(name)}: ${nameIn(name, params[name])}`;
          return (
            <Button
              key={name}
              color="primary"
              variant="filled"
              icon={<CloseOutlined aria-hidden />}
              iconPlacement="end"
              aria-label={t.clear(text)}
              onClick={() => change({ [name]: null })}
            >
              {text}
            </Button>
          );
        })}
        <span className="spacer" />
        <Button
          icon={<DownloadOutlined aria-hidden />}
          disabled={periods.length === 0}
          onClick={() => exportRows(report, by, periods)}
        >
          {common.exportCsv}
        </Button>
      </div>
      <Loaded query={result}>
        {() =>
          totals.length === 0 ? (
            <Panel>
              <Notice title={t.none}>{t.noneHelp}</Notice>
            </Panel>
          ) : (
            <>
              <div className="with-aside">
                <Panel title={t.trend} description={subject}>
                  <Chart
                    {...scale}
                    {...trend(periods.filter(charted), figure, interval, groupName)}
                    label={`${t.trend}: ${subject}`}
                    kind={figure.kind === 'ratio' ? 'line' : 'bar'}
                    stacked={figure.kind !== 'ratio'}
                  />
                </Panel>
                <Panel
                  title={t.distribution}
                  description={ranked.length > top.length ? t.largest(top.length) : subject}
                >
                  <Chart
                    {...scale}
                    label={`${t.distribution}: ${subject}`}
                    kind="bar"
                    horizontal
                    categories={top.map(groupName)}
                    series={[{ name: subject, tone: figure.tone, values: top.map((row) => valueOf(row, figure)) }]}
                  />
                </Panel>
              </div>
              <Panel title={t.totals} description={t.totalsHelp} flush>
                <Rows
                  label={t.totals}
                  rows={totals}
                  rowKey={(row) => `${row.group[by]}/${currencyOf(row)}`}
                  empty={null}
                  columns={[{ title: dimensionLabel(by), cell: groupCell }, ...report.figures.map(figureColumn)]}
                />
              </Panel>
            </>
          )
        }
      </Loaded>
    </>
  );
}

export default function Analysis(): ReactNode {
  const access = useAccess();
  const [{ tab }] = useQueryParams();
  const reports = REPORTS.filter((report) => report.allowed(access));
  const report = reports.find(({ key }) => key === tab) ?? REPORTS[0];
  return (
    <Page title={t.title} description={t.description}>
      <TabLinks
        label={t.title}
        current={report.key}
        tabs={reports.map(({ key, label }) => ({ key, label: pick(label) }))}
      />
      <ReportView key={report.key} report={report} />
    </Page>
  );
}
