/** Searches the regions for servers to book, and buys an offer. */

import { Button, Form, Input, Select } from 'antd';
import { useState, type ReactNode } from 'react';
import { choices } from '@/api/choices';
import { api, body, http, queries, type Schema } from '@/api/client';
import { useProjects } from '@/features/tasks/choices';
import { useProposedProject } from '@/features/tasks/currentProject';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { DataTable, type Column } from '@/ui/DataTable';
import { dateTime, duration, milli, MISSING } from '@/ui/format';
import { required } from '@/ui/forms';
import { NumberField } from '@/ui/NumberField';
import { Panel } from '@/ui/Page';
import { actionsColumn, IN_ROW } from '@/ui/rowActions';
import { Notice } from '@/ui/states';
import { rounded } from './currency';
import { quoted, QuotedButton, type Quoted } from './QuotedDialog';

const t = texts({
  title: ['Find servers', '查找服务器'],
  model: ['Chip model', '芯片型号'],
  chips: ['Chips', '芯片'],
  servers: ['Servers', '服务器'],
  from: ['From', '开始时间'],
  until: ['Until', '结束时间'],
  days: ['Days', '天数'],
  hourly: ['Per hour', '每小时'],
  book: ['Book', '预订'],
  effect: ['The whole time is charged, used or not.', '无论是否使用，整个时段都将计费。'],
  free: ['Cancelling is free.', '可免费取消。'],
  fees: [
    (notice: string, late: number, rest: number) =>
      `Cancelling costs ${late}% of the booked time within the next ${notice}, and ${rest}% of the time after that.`,
    (notice: string, late: number, rest: number) =>
      `取消时，此后 ${notice}内的预订时间收取 ${late}%，其余时间收取 ${rest}%。`,
  ],
  nameRule: ['Use up to 63 lower-case letters, digits and hyphens.', '最多 63 个小写字母、数字或连字符。'],
  none: ['No region offers such servers', '没有区域提供此类服务器'],
  unreachable: [(regions: string) => `No response from ${regions}.`, (regions: string) => `${regions} 未响应。`],
  booked: ['The booking is placed', '已提交预订'],
});

type Terms = Schema['BookingOfferView'];

interface Search {
  model?: string;
  chips?: number | null;
  servers?: number | null;
  from?: string;
  days: number;
}

function price(micro: number, currency: string): string {
  return currency ? rounded(micro, currency) : MISSING;
}

/** The columns that offers and bookings share. */
export function termColumns<Row>(of: (row: Row) => Terms): Column<Row>[] {
  const cell = (show: (terms: Terms) => ReactNode) => (row: Row) => show(of(row));
  return [
    { title: common.pool, cell: cell(({ region, pool }) => `${region} / ${pool}`) },
    { title: t.servers, align: 'right', cell: cell(({ servers }) => servers) },
    {
      title: t.chips,
      secondary: true,
      cell: cell(({ chip_milli, chip_model }) => (chip_milli ? `${milli(chip_milli)} × ${chip_model ?? ''}` : MISSING)),
    },
    { title: t.from, cell: cell(({ from }) => dateTime(from)) },
    { title: t.until, cell: cell(({ until }) => dateTime(until)) },
    { title: t.hourly, secondary: true, align: 'right', cell: cell((it) => price(it.price_hour_micro, it.currency)) },
    { title: common.total, align: 'right', cell: cell((it) => price(it.total_micro, it.currency)) },
  ];
}

function cancellationTerms({ cancellation }: Terms): string {
  if (!cancellation || cancellation.late_fee_percent + cancellation.fee_percent === 0) return t.free;
  return t.fees(duration(cancellation.notice_s * 1000), cancellation.late_fee_percent, cancellation.fee_percent);
}

async function quoteBooking(offer: Terms, name: string, project: string): Promise<Quoted<unknown>> {
  const { region, pool, servers, currency, cancellation, price_hour_micro: price_hour_micro_max } = offer;
  const start = Date.parse(offer.from);
  const from = start > Date.now() ? offer.from : undefined;
  const duration_s = Math.round((Date.parse(offer.until) - start) / 1000);
  const booking = {
    name,
    region,
    pool,
    class: offer.class,
    servers,
    from,
    duration_s,
    price_hour_micro_max,
    currency,
    cancellation,
  };

  const request = { headers: { 'X-Project': project }, body: booking };
  const quote = await body(http.POST('/v1/bookings:quote', request));
  return quoted(quote, (query) => http.POST('/v1/bookings', { ...request, params: { query } }));
}

function Offers({ search }: { search: Search }): ReactNode {
  const projects = useProjects('machines').data ?? [];
  const proposed = useProposedProject(projects);
  const query = {
    chip_model: search.model || undefined,
    chips: search.chips ?? undefined,
    servers: search.servers ?? undefined,
    from: search.from ? new Date(search.from).toISOString() : undefined,
    duration_s: Math.round(search.days * 86_400),
  };
  const offers = api.useQuery('get', '/v1/booking-offers', { params: { query } });
  const unreachable = offers.data?.unreachable.join(', ');
  const buy = (offer: Terms): ReactNode => (
    <QuotedButton<{ name: string; project: string }, unknown>
      label={t.book}
      title={`${t.book}: ${offer.region} / ${offer.pool}`}
      description={`${t.effect} ${cancellationTerms(offer)}`}
      button={IN_ROW}
      initialValues={{ project: proposed }}
      done={t.booked}
      ask={({ name, project }) => quoteBooking(offer, name, project)}
    >
      <Form.Item
        name="name"
        label={common.name}
        rules={[{ required: true, pattern: /^[a-z0-9-]{1,63}$/, message: t.nameRule }]}
      >
        <Input autoComplete="off" spellCheck={false} />
      </Form.Item>
      <Form.Item name="project" label={common.project} rules={required()}>
        <Select showSearch options={choices(projects)} />
      </Form.Item>
    </QuotedButton>
  );
  return (
    <>
      <DataTable<Terms>
        label={t.title}
        query={offers}
        rowKey={(offer) => `${offer.region} ${offer.pool} ${offer.class}`}
        empty={<Notice title={t.none} />}
        columns={[...termColumns<Terms>((offer) => offer), projects.length > 0 && actionsColumn(buy)]}
      />
      {unreachable && <p className="muted">{t.unreachable(unreachable)}</p>}
    </>
  );
}

export function BookingOffers(): ReactNode {
  const [search, setSearch] = useState<Search>();
  const find = (values: Search): void => {
    setSearch(values);
    // The same search may have other offers by now.
    void queries.invalidateQueries({ queryKey: ['get', '/v1/booking-offers'] });
  };

  return (
    <Panel title={t.title}>
      <div className="stack">
        <Form<Search> name="offers" layout="vertical" initialValues={{ days: 1 }} onFinish={find}>
          <div className="fields">
            <Form.Item name="model" label={t.model}>
              <Input autoComplete="off" spellCheck={false} placeholder="A100" />
            </Form.Item>
            <NumberField name="chips" label={t.chips} min={1} decimals={0} />
            <NumberField name="servers" label={t.servers} min={1} decimals={0} />
            <Form.Item name="from" label={t.from}>
              <Input type="datetime-local" max="9999-12-31T23:59" />
            </Form.Item>
            <NumberField name="days" label={t.days} required min={0.01} max={366} />
          </div>
          <Button htmlType="submit">{common.search}</Button>
        </Form>
        {search && <Offers search={search} />}
      </div>
    </Panel>
  );
}
