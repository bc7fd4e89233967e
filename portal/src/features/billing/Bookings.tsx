import { keepPreviousData } from '@tanstack/react-query';
import { Form, Input } from 'antd';
import type { ReactNode } from 'react';
import { api, body, http, POLL, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { DataTable } from '@/ui/DataTable';
import { DialogButton } from '@/ui/Dialog';
import { enumeration } from '@/ui/enumeration';
import { dateTime } from '@/ui/format';
import { required } from '@/ui/forms';
import { reached } from '@/ui/outcomes';
import { Page, Panel } from '@/ui/Page';
import { actionsColumn, IN_ROW } from '@/ui/rowActions';
import { Notice } from '@/ui/states';
import { usePaging } from '@/ui/url';
import { BookingOffers, termColumns } from './BookingOffers';
import { rounded } from './currency';
import { quoted, QuotedButton, type Quoted } from './QuotedDialog';

const t = texts({
  title: ['Bookings', '算力预订'],
  about: [
    'Whole servers in any region, bought for a period at a fixed price.',
    '按固定价格预订任意区域的整台服务器，在约定时段内独享。',
  ],
  sold: [(buyer: string) => `Sold to ${buyer}`, (buyer: string) => `已售予 ${buyer}`],
  extend: ['Extend', '延长'],
  extendEffect: [
    'It is refused if the servers are taken or the hourly price has risen.',
    '如果服务器已被占用或每小时价格已上涨，将无法延长。',
  ],
  until: ['New end', '新的结束时间'],
  cancel: ['End now', '立即结束'],
  cancelEffect: [
    'Its runs are stopped and the servers are released. The time so far is charged.',
    '其上运行的任务将被停止，服务器将被释放。已过去的时间照常计费。',
  ],
  fee: [(fee: string) => `The fee for cancelling now is ${fee}.`, (fee: string) => `现在取消的费用为 ${fee}。`],
  cancelledBy: [(who: string) => `by ${who}`, (who: string) => `由 ${who} 取消`],
  empty: ['No bookings', '暂无预订'],
  emptyHint: [
    'A task runs on a booking by giving its name in booking.',
    '任务在 booking 中填写预订名称，即可在其上运行。',
  ],
  extended: [(end: string) => `The booking lasts until ${end}`, (end: string) => `预订将持续至 ${end}`],
  unanswered: [
    'The provider has not responded yet. The extension is sent again until it does.',
    '提供方尚未响应，系统将持续重发延期请求。',
  ],
});

const states = enumeration({
  requested: ['Requested', '已申请', 'warning'],
  confirmed: ['Confirmed', '已确认', 'success'],
  active: ['Active', '生效中', 'success'],
  ended: ['Ended', '已结束'],
  cancelled: ['Cancelled', '已取消'],
  refused: ['Refused', '已拒绝', 'danger'],
});

type Booking = Schema['BookingView'];

function extended({ problem, terms }: Booking): string {
  return problem ? t.unanswered : t.extended(dateTime(terms.until));
}

function Actions({ booking }: { booking: Booking }): ReactNode {
  const { id, name, project, state, terms, cancellation_fee_micro: fee } = booking;
  const { can } = useAccess();
  const isOpen = ['requested', 'confirmed', 'active'].includes(state);
  if (!isOpen || !(project ? can('machines', project) : can('pools'))) return null;
  const target = { headers: project ? { 'X-Project': project } : undefined, params: { path: { booking: id } } };

  const quoteExtension = async (until: string): Promise<Quoted<Booking>> => {
    const request = { ...target, body: { until } };
    const quote = await body(http.POST('/v1/bookings/{booking}/extend:quote', request));
    return quoted(quote, (query) =>
      body(http.POST('/v1/bookings/{booking}/extend', { ...request, params: { ...target.params, query } })),
    );
  };

  return (
    <>
      {project && state !== 'requested' && (
        <QuotedButton<{ until: string }, Booking>
          label={t.extend}
          title={`${t.extend}: ${name ?? id}`}
          project={project}
          description={t.extendEffect}
          button={IN_ROW}
          done={extended}
          ask={({ until }) => quoteExtension(new Date(until).toISOString())}
        >
          <Form.Item name="until" label={t.until} rules={required()}>
            <Input type="datetime-local" max="9999-12-31T23:59" />
          </Form.Item>
        </QuotedButton>
      )}
      <DialogButton
        danger
        label={t.cancel}
        title={`${t.cancel}: ${name ?? id}`}
        project={project}
        description={`${t.cancelEffect} ${project && fee ? t.fee(rounded(fee, terms.currency)) : ''}`}
        button={IN_ROW}
        done={reached(name ?? id, states.label)}
        onSubmit={() => http.POST('/v1/bookings/{booking}/cancel', target)}
      />
    </>
  );
}

function stateOf({ state, problem, cancelled, buyer, terms }: Booking): ReactNode {
  const canceller = cancelled && (cancelled.user ?? (cancelled.by === 'buyer' ? buyer : terms.region));
  return (
    <>
      {states.status(state)}
      {canceller && <div className="muted">{t.cancelledBy(canceller)}</div>}
      {problem && <div className="muted">{problem}</div>}
    </>
  );
}

export default function Bookings(): ReactNode {
  const paging = usePaging();
  const options = { placeholderData: keepPreviousData, ...POLL };
  const bookings = api.useQuery('get', '/v1/bookings', { params: { query: paging.query } }, options);
  return (
    <Page title={t.title} description={t.about}>
      <Panel flush>
        <DataTable<Booking>
          label={t.title}
          query={bookings}
          paging={paging}
          rowKey={({ id }) => id}
          empty={<Notice title={t.empty}>{t.emptyHint}</Notice>}
          columns={[
            { title: common.name, cell: ({ name, buyer }) => name ?? t.sold(buyer) },
            { title: common.project, secondary: true, cell: ({ project }) => project },
            { title: common.state, wrap: true, cell: stateOf },
            ...termColumns<Booking>(({ terms }) => terms),
            actionsColumn((booking) => <Actions booking={booking} />),
          ]}
        />
      </Panel>
      <BookingOffers />
    </Page>
  );
}
