import { useQuery } from '@tanstack/react-query';
import { Form, Input } from 'antd';
import dayjs from 'dayjs';
import type { ReactNode } from 'react';
import { Link } from 'react-router';
import { CREATE_ONLY, http, type Schema } from '@/api/client';
import { allPages, usePools } from '@/api/lists';
import { useAccess } from '@/api/session';
import { priceTerms } from '@/features/resources/prices';
import { PriceWarnings } from '@/features/resources/PriceWarnings';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { CodeBlock } from '@/ui/Copy';
import { Rows } from '@/ui/DataTable';
import { DialogButton } from '@/ui/Dialog';
import { enumeration } from '@/ui/enumeration';
import { did } from '@/ui/outcomes';
import { Page, Panel } from '@/ui/Page';
import { actionsColumn, IN_ROW } from '@/ui/rowActions';
import { Loaded, Notice } from '@/ui/states';
import { Chip } from '@/ui/Status';
import { decimal, exact } from './currency';

const t = texts({
  title: ['Tariffs', '资费'],
  about: [
    "The prices of this region's pools by date, time of day and buyer.",
    '本区域资源池按日期、时段和购买方设定的价格。',
  ],
  add: ['Add tariff', '添加资费'],
  edit: [(name: string) => `Edit the tariff ${name}`, (name: string) => `编辑资费 ${name}`],
  effect: [
    "It applies to new offers at once, and replaces the pool's price signal. Existing runs keep their price.",
    '保存后立即用于新的报价，并取代该资源池的临时价格信号。已有运行的价格不变。',
  ],
  file: ['Tariff file (TOML)', '资费文件（TOML）'],
  unnamed: [
    'The file needs a line such as name = "standard" before its first table.',
    '文件的第一个表之前需要有 name = "standard" 这样的一行。',
  ],
  remove: [(name: string) => `Remove the tariff ${name}?`, (name: string) => `删除资费 ${name}？`],
  removeEffect: [
    "On its days the pool's own price applies again; without one, the pool declines other regions' tasks. Months that are still open lose its rebates. Existing runs keep their price.",
    '其有效期内将恢复使用资源池自身的价格；如果没有，资源池将拒绝其他区域的任务。尚未结账的月份不再享有其返利。已有运行的价格不变。',
  ],
  days: ['Applies', '有效期'],
  from: [(day: string) => `From ${day}`, (day: string) => `${day} 起`],
  prices: ['Standard rate', '标准价格'],
  egress: [(price: string) => `${price} per GiB of egress`, (price: string) => `跨区域传输每 GiB ${price}`],
  empty: ['No tariffs', '暂无资费'],
  emptyHint: [
    'Pools charge their own price. A tariff adds dates, night rates, discounts and volume rebates.',
    '资源池按自身价格计费。通过资费可设置有效期、分时价格、折扣和用量返利。',
  ],
  dates: ['Optional: its days. Without them it applies from today on', '可选：有效期。不填则自今日起生效'],
  fillPrices: [
    'Enter each price. 0 gives that capacity to other regions free of charge',
    '请填写每项价格。填 0 表示将该资源免费提供给其他区域',
  ],
  nightRate: ['Optional: another price for a time of day', '可选：分时价格'],
  discount: ["Optional: discounts by the buyer's region", '可选：按购买方区域给予折扣'],
  rebate: ["Optional: a rebate on a month's amount above a threshold", '可选：月度金额超出阈值部分的返利'],
  saved: ['The tariff is saved', '资费已保存'],
});

const states = enumeration({
  current: ['Current', '生效中', 'success'],
  future: ['Upcoming', '未生效', 'accent'],
  ended: ['Ended', '已结束'],
  inactive: ['Inactive', '已失效', 'warning'],
});

type Tariff = Schema['TariffDetails'];

/** A price that the pool lacks is left blank, so that the file is refused until someone has chosen one. */
function stated(micro?: number): string {
  return micro ? decimal(micro) : '';
}

/** A file to start from, with the pool's current prices. */
function template(pool?: Schema['PoolView']): string {
  const name = pool?.name ?? 'general';
  return `name = "${name}-${dayjs().year()}"
pool = "${name}"
currency = "${pool?.currency && pool.currency !== 'XXX' ? pool.currency : 'CNY'}"
# ${t.dates}
# first_day = ${dayjs().year()}-01-01
# last_day = ${dayjs().year()}-12-31

# ${t.fillPrices}
[price]
cpu_core_hour = ${stated(pool?.cpu_core_hour_micro)}
memory_gib_hour = ${stated(pool?.memory_gib_hour_micro)}
chip_hour = ${stated(pool?.chip_hour_micro)}

# ${t.nightRate}
# [[rate]]
# name = "night"
# from = "22:00"
# to = "07:00"
# cpu_core_hour = 0.06

# ${t.discount}
# [discount_percent]
# dalian = 10

# ${t.rebate}
# [[rebate]]
# above_per_month = 10000
# percent = 5
`;
}

/** The top-level `name`, which the request's path must repeat. The node checks everything else. */
function nameIn(text: string): string {
  const [head = ''] = text.split(/^\s*\[/m);
  return /^\s*["']?name["']?\s*=\s*["']+([^"'\n]+)/m.exec(head)?.[1] ?? '';
}

function Editor({ tariff, text }: { tariff?: Tariff; text: string }): ReactNode {
  const check = (_rule: unknown, value: string): Promise<void> =>
    nameIn(value) ? Promise.resolve() : Promise.reject(new Error(t.unnamed));
  const save = (body: Schema['TariffFile']): Promise<unknown> => {
    // Under another name, an edited file is a new tariff.
    const name = nameIn(body.text);
    const header = name === tariff?.name ? {} : CREATE_ONLY;
    return http.PUT('/v1/tariffs/{tariff}', { params: { path: { tariff: name }, header }, body });
  };

  return (
    <DialogButton<Schema['TariffFile'], unknown>
      label={tariff ? common.edit : t.add}
      title={tariff ? t.edit(tariff.name) : t.add}
      description={t.effect}
      confirm={common.save}
      width={720}
      button={tariff ? IN_ROW : { type: 'primary' }}
      initialValues={{ text }}
      done={t.saved}
      onSubmit={save}
    >
      <Form.Item name="text" label={t.file} rules={[{ validator: check }]}>
        <Input.TextArea className="tariff-file" rows={18} spellCheck={false} wrap="off" />
      </Form.Item>
    </DialogButton>
  );
}

function prices(tariff: Tariff): ReactNode {
  const { currency, class_prices = {}, egress_gib_micro } = tariff;
  return (
    <span className="two-lines">
      <span>{priceTerms(tariff, currency)}</span>
      {Object.entries(class_prices).map(([name, price]) => (
        <small key={name}>
          <Chip>{name}</Chip> {priceTerms(price, currency)}
        </small>
      ))}
      {egress_gib_micro ? <small>{t.egress(exact(egress_gib_micro, currency))}</small> : null}
    </span>
  );
}

function AddTariff({ all }: { all: Tariff[] }): ReactNode {
  const pools = usePools().data?.filter((pool) => pool.backend) ?? [];
  const unpriced = pools.find(({ name }) => all.every((tariff) => tariff.pool !== name));
  return <Editor text={template(unpriced ?? pools[0])} />;
}

export default function Tariffs(): ReactNode {
  const { can, region } = useAccess();
  const tariffs = useQuery({
    queryKey: ['tariffs'],
    queryFn: () => allPages((query) => http.GET('/v1/tariffs', { params: { query } })),
  });
  const all = tariffs.data ?? [];
  const pools = usePools().data ?? [];
  const actions = (tariff: Tariff): ReactNode => (
    <>
      <Editor tariff={tariff} text={tariff.text} />
      <DialogButton
        danger
        label={common.remove}
        title={t.remove(tariff.name)}
        description={t.removeEffect}
        button={IN_ROW}
        done={did.remove(tariff.name)}
        onSubmit={() => http.DELETE('/v1/tariffs/{tariff}', { params: { path: { tariff: tariff.name } } })}
      />
    </>
  );
  return (
    <Page title={t.title} description={t.about} actions={can('pools') && <AddTariff all={all} />}>
      <PriceWarnings pools={pools} />
      <Panel flush>
        <Loaded query={tariffs}>
          {(rows) => (
            <Rows<Tariff>
              label={t.title}
              rows={rows}
              rowKey={({ name }) => name}
              empty={<Notice title={t.empty}>{t.emptyHint}</Notice>}
              expandable={{
                columnTitle: <span className="visually-hidden">{common.details}</span>,
                expandedRowRender: ({ text }) => <CodeBlock text={text} />,
              }}
              columns={[
                { title: common.name, cell: ({ name }) => <strong>{name}</strong> },
                { title: common.state, secondary: true, cell: (row) => states.status(row.state) },
                {
                  title: common.pool,
                  secondary: true,
                  cell: ({ pool }) => (
                    <Link to={`/resources/pools/${encodeURIComponent(region)}/${encodeURIComponent(pool)}`}>
                      {pool}
                    </Link>
                  ),
                },
                {
                  title: t.days,
                  secondary: true,
                  cell: (row) => (row.last_day ? `${row.first_day} – ${row.last_day}` : t.from(row.first_day)),
                },
                { title: t.prices, wrap: true, cell: prices },
                can('pools') && actionsColumn(actions),
              ]}
            />
          )}
        </Loaded>
      </Panel>
    </Page>
  );
}
