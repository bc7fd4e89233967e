/** The dialog that provisions a machine by an operation: in a server class of this region, with its own user data. */

import { Form, Input, Select } from 'antd';
import { useState, type ReactNode } from 'react';
import { choices } from '@/api/choices';
import { body, http, idempotencyKey, type Schema } from '@/api/client';
import { quoted, QuotedButton, type Quoted } from '@/features/billing/QuotedDialog';
import { useProjects } from '@/features/tasks/choices';
import { useProposedProject } from '@/features/tasks/currentProject';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { duration, money } from '@/ui/format';
import { required } from '@/ui/forms';
import { NumberField } from '@/ui/NumberField';
import { GIB, words } from './machine';

const t = texts({
  order: ['Provision directly', '直接开通'],
  effect: [
    'You choose a server class of this region and the first-boot data. The machine is charged from when it is ready until you delete it.',
    '由您指定本区域的服务器规格和首次启动数据。自主机就绪起计费，直至删除。',
  ],
  kind: ['Pool and server class', '资源池与服务器规格'],
  storage: ['Storage', '存储'],
  standard: ["The platform's default", '平台默认镜像'],
  userData: ['First-boot data (cloud-init)', '首次启动数据（cloud-init）'],
  noSecrets: ['It is stored unencrypted, so put no secret in it.', '此内容不加密保存，请勿包含机密信息。'],
  prices: [
    (core: string, gib: string, chip: string) => `List prices per hour: ${core} a core, ${gib} a GiB, ${chip} a chip.`,
    (core: string, gib: string, chip: string) => `每小时标价：每核 ${core}，每 GiB 内存 ${gib}，每卡 ${chip}。`,
  ],
  byServer: [
    (price: string) => `List price per hour: its share of ${price} for a whole server.`,
    (price: string) => `每小时标价：整机 ${price}，按所占份额计费。`,
  ],
  ready: [(time: string) => `Ready in about ${time}.`, (time: string) => `预计 ${time}后就绪。`],
  ordered: ['The machine is ordered', '已订购主机'],
});

type Pool = Schema['PricedPool'];

/** The API's schema does not describe the fields of `need`. */
type Operation = Omit<Schema['BeginOperation'], 'need'> & { need?: Schema['QuantityView'] };

interface Kind {
  key: string;
  pool: Pool;
  server: Schema['ClassView'];
}

interface Values {
  project: string;
  kind: string;
  cores: number;
  memory: number;
  storage: number;
  chips?: number;
  image?: string;
  user_data?: string;
}

function terms({ pool, server }: Kind): string {
  const rates = pool.class_prices?.[server.name] ?? pool;
  const price = (micro: number): string => money(micro, pool.currency);
  const whole = pool.class_prices?.[server.name]?.server_hour_micro;
  const prices = whole
    ? t.byServer(price(whole))
    : t.prices(price(rates.cpu_core_hour_micro), price(rates.memory_gib_hour_micro), price(rates.chip_hour_micro));
  return pool.ready_in_s ? `${prices} ${t.ready(duration(pool.ready_in_s * 1000))}` : prices;
}

function Fields({ kinds, projects }: { kinds: Kind[]; projects: string[] }): ReactNode {
  const key = Form.useWatch<string | undefined>('kind');
  const kind = kinds.find((one) => one.key === key);
  const most = kind?.server.per_server;
  return (
    <>
      <Form.Item name="project" label={common.project} rules={required()}>
        <Select showSearch options={choices(projects)} />
      </Form.Item>
      <Form.Item name="kind" label={t.kind} rules={required()} extra={kind && terms(kind)}>
        <Select showSearch options={choices(kinds.map((one) => one.key))} />
      </Form.Item>
      <div className="fields">
        <NumberField
          required
          decimals={0}
          name="cores"
          label={words.cores}
          min={1}
          max={most && most.cpu_milli / 1000}
        />
        <NumberField
          required
          decimals={0}
          name="memory"
          label={words.memory}
          min={1}
          max={most && most.memory_bytes / GIB}
          suffix="GiB"
        />
        <NumberField
          required
          decimals={0}
          name="storage"
          label={t.storage}
          max={most && most.storage_bytes / GIB}
          suffix="GiB"
        />
        {most && most.chip_milli > 0 && (
          <NumberField required decimals={0} name="chips" label={words.chips} max={most.chip_milli / 1000} />
        )}
      </div>
      <Form.Item name="image" label={words.image}>
        <Input autoComplete="off" placeholder={t.standard} />
      </Form.Item>
      <Form.Item name="user_data" label={t.userData} extra={t.noSecrets}>
        <Input.TextArea rows={2} className="mono" spellCheck={false} />
      </Form.Item>
    </>
  );
}

export function Provision({ pools }: { pools: Pool[] }): ReactNode {
  const projects = useProjects('machines').data ?? [];
  const proposed = useProposedProject(projects);
  // A repeat after a lost response must not order a second machine.
  const [key, setKey] = useState(idempotencyKey);
  const kinds = pools.flatMap((pool) =>
    pool.classes.map((server) => ({ key: `${pool.name} / ${server.name}`, pool, server })),
  );
  const ask = async ({
    project,
    kind,
    cores,
    memory,
    storage,
    chips = 0,
    image,
    user_data,
  }: Values): Promise<Quoted<void>> => {
    const { pool, server } = kinds.find((one) => one.key === kind) ?? {};
    const need = {
      cpu_milli: cores * 1000,
      memory_bytes: memory * GIB,
      storage_bytes: storage * GIB,
      chip_milli: chips * 1000,
    };
    const place = { adapter: pool?.backend ?? '', pool: pool?.name, class: server?.name };
    const request: Operation = { ...place, verb: 'provision', need, image: image || undefined, user_data };
    const operation = request as Schema['BeginOperation'];
    const begin = async (query: object): Promise<void> => {
      const headers = { 'Idempotency-Key': key, 'X-Project': project };
      await http.POST('/v1/operations', { headers, params: { query }, body: operation });
      setKey(idempotencyKey());
    };

    const quote = await body(http.POST('/v1/operations:quote', { headers: { 'X-Project': project }, body: operation }));
    return quoted(quote, begin, null);
  };
  return (
    <QuotedButton<Values, void>
      label={t.order}
      title={t.order}
      description={t.effect}
      width={600}
      button={{ disabled: kinds.length === 0 || projects.length === 0 }}
      initialValues={{ project: proposed, kind: kinds[0]?.key, cores: 2, memory: 4, storage: 0, chips: 1 }}
      done={t.ordered}
      ask={ask}
    >
      <Fields kinds={kinds} projects={projects} />
    </QuotedButton>
  );
}
