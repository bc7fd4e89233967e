/** The dialogs that create and resize a machine. Both show the node's price before they order. */

import { Form, Input, Select } from 'antd';
import type { ReactNode } from 'react';
import { choices } from '@/api/choices';
import { body, http, type Schema } from '@/api/client';
import { quoted, QuotedButton, type Quoted } from '@/features/billing/QuotedDialog';
import { useProjects, useRegions } from '@/features/tasks/choices';
import { useProposedProject } from '@/features/tasks/currentProject';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { duration } from '@/ui/format';
import { required } from '@/ui/forms';
import { NumberField } from '@/ui/NumberField';
import { Facts } from '@/ui/Page';
import { IN_ROW } from '@/ui/rowActions';
import { GIB, machineState, nameOf, priceOf, sizeOf, words, type Machine } from './machine';

const t = texts({
  create: ['Create a machine', '创建主机'],
  createEffect: [
    'It is charged from when it is ready until you delete it. If the provider refuses, the next offer within this price is taken.',
    '自主机就绪起计费，直至删除。如提供方拒绝，则采用不高于此价格的下一个报价。',
  ],
  resize: ['Resize', '变更配置'],
  resizeEffect: [
    "Empty fields stay as they are. The whole machine then has its pool's current price, and may be restarted.",
    '留空的项保持不变。变更后整台主机按资源池的当前价格计费，且可能重启。',
  ],
  nameRule: ['Use 1 to 32 of a-z, 0-9 and hyphens.', '请使用 1 至 32 个小写字母、数字或连字符。'],
  disk: ['Disk', '磁盘'],
  automatic: ['Automatic', '自动'],
  any: ['Any', '不限'],
  defaultImage: ["The pool's default", '资源池默认镜像'],
  keys: ['Public SSH keys', 'SSH 公钥'],
  keysHelp: [
    'One a line, as in ~/.ssh/id_ed25519.pub. Without one you cannot log in with ssh.',
    '每行一个，即 ~/.ssh/id_ed25519.pub 的内容。不提供则无法通过 ssh 登录。',
  ],
  publicOnly: ['This is a private key. Paste the file that ends in .pub.', '这是私钥。请粘贴以 .pub 结尾的文件内容。'],
  noChange: ['Enter a new size.', '请输入新的配置。'],
  leadTime: ['Prepared by hand in about', '人工准备，预计用时'],
});

const NAME = /^[a-z0-9-]{1,32}$/;
const PRIVATE_KEY = /PRIVATE KEY-----|^PuTTY-User-Key-File/;
const DRY_RUN = { dry_run: true };

interface Size {
  gpus?: string;
  cores?: number | null;
  memory?: number | null;
  disk?: number | null;
}

interface Draft extends Size {
  project?: string;
  name?: string;
  image?: string;
  keys?: string;
  region?: string;
  pool?: string;
}

function given(text?: string): string | undefined {
  return text?.trim() || undefined;
}

function scaled(amount: number | null | undefined, unit: number): number | undefined {
  return amount == null ? undefined : Math.round(amount * unit);
}

function newSize({ gpus, cores, memory, disk }: Size): Schema['MachineSize'] {
  return {
    gpus: given(gpus),
    cpu_milli: scaled(cores, 1000),
    memory_bytes: scaled(memory, GIB),
    storage_bytes: scaled(disk, GIB),
  };
}

async function quoteMachine(draft: Draft): Promise<Quoted<Machine>> {
  const machine = {
    ...newSize(draft),
    name: draft.name ?? '',
    image: given(draft.image),
    ssh_keys: draft.keys?.split('\n').flatMap((line) => given(line) ?? []),
    region: draft.region,
    pool: given(draft.pool),
  };
  const request = { headers: { 'X-Project': draft.project }, body: machine };
  const create = (query: object): Promise<Machine> =>
    body(http.POST('/v1/machines', { ...request, params: { query } }));
  const quote = await body(http.POST('/v1/machines:quote', request));

  // Only a dry run has the size that the offer's pool chooses, and the price while it is stopped.
  const preview = await create({ ...DRY_RUN, quote: quote.id });
  return quoted(quote, create, <Preview machine={preview} />);
}

function Preview({ machine }: { machine: Machine }): ReactNode {
  return (
    <Facts
      items={[
        [words.place, `${machine.region} / ${machine.pool}`],
        [words.price, priceOf(machine)],
        [t.leadTime, machine.lead_time_s != null && duration(machine.lead_time_s * 1000)],
        [words.size, sizeOf(machine), 'line'],
      ]}
    />
  );
}

async function quoteSize({ id, project }: Machine, size: Size): Promise<Quoted<Machine>> {
  const path = { machine: id };
  const request = { headers: { 'X-Project': project }, body: newSize(size) };
  const resize = (query: object): Promise<Machine> =>
    body(http.PATCH('/v1/machines/{machine}', { ...request, params: { path, query } }));
  const quote = await body(http.POST('/v1/machines/{machine}/resize:quote', { ...request, params: { path } }));

  const preview = await resize({ ...DRY_RUN, quote: quote.id });
  return quoted(quote, resize, <Preview machine={preview} />);
}

/** Keeps a form in which no size is entered from being quoted or sent. */
function RequireChange(): ReactNode {
  const form = Form.useFormInstance<Size>();
  const validator = (): Promise<void> => {
    const isChanged = Object.values(newSize(form.getFieldsValue())).some((value) => value !== undefined);
    return isChanged ? Promise.resolve() : Promise.reject(new Error(t.noChange));
  };

  return (
    <Form.Item name="change" dependencies={['gpus', 'cores', 'memory', 'disk']} rules={[{ validator }]}>
      <span />
    </Form.Item>
  );
}

/** The placeholders are the `current` size, if there is one. */
function SizeFields({ current }: { current?: Machine['size'] }): ReactNode {
  const hint = (amount: number | undefined, unit: number): string => (amount ? String(amount / unit) : t.automatic);
  return (
    <div className="fields">
      <Form.Item name="gpus" label={words.chips}>
        <Input autoComplete="off" placeholder={current ? String(current.chip_milli / 1000) : 'H800:8'} />
      </Form.Item>
      <NumberField name="cores" label={words.cores} min={1} placeholder={hint(current?.cpu_milli, 1000)} />
      <NumberField
        name="memory"
        label={words.memory}
        min={0.25}
        suffix="GiB"
        placeholder={hint(current?.memory_bytes, GIB)}
      />
      <NumberField name="disk" label={t.disk} min={1} suffix="GiB" placeholder={hint(current?.storage_bytes, GIB)} />
    </div>
  );
}

function refusePrivateKey(_rule: unknown, keys?: string): Promise<void> {
  return PRIVATE_KEY.test(keys ?? '') ? Promise.reject(new Error(t.publicOnly)) : Promise.resolve();
}

function DraftFields({ projects }: { projects: string[] }): ReactNode {
  const regions = useRegions();
  return (
    <>
      <div className="fields">
        <Form.Item name="name" label={common.name} rules={[{ required: true, pattern: NAME, message: t.nameRule }]}>
          <Input autoComplete="off" spellCheck={false} />
        </Form.Item>
        <Form.Item name="project" label={common.project} rules={required()}>
          <Select showSearch options={choices(projects)} />
        </Form.Item>
      </div>
      <SizeFields />
      <div className="fields">
        <Form.Item name="region" label={common.region}>
          <Select allowClear showSearch placeholder={t.any} options={choices(regions)} />
        </Form.Item>
        <Form.Item name="pool" label={common.pool}>
          <Input autoComplete="off" placeholder={t.any} />
        </Form.Item>
      </div>
      <Form.Item name="image" label={words.image}>
        <Input autoComplete="off" placeholder={t.defaultImage} />
      </Form.Item>
      <Form.Item name="keys" label={t.keys} extra={t.keysHelp} rules={[{ validator: refusePrivateKey }]}>
        <Input.TextArea rows={2} className="mono" spellCheck={false} />
      </Form.Item>
    </>
  );
}

export function CreateMachine(): ReactNode {
  const projects = useProjects('machines').data ?? [];
  const project = useProposedProject(projects);
  return (
    <QuotedButton<Draft, Machine>
      label={t.create}
      title={t.create}
      confirm={common.create}
      description={t.createEffect}
      width={600}
      button={{ type: 'primary', disabled: projects.length === 0 }}
      initialValues={{ project }}
      done={(data) => machineState({ data })}
      ask={quoteMachine}
    >
      <DraftFields projects={projects} />
    </QuotedButton>
  );
}

export function ResizeMachine({ machine }: { machine: Machine }): ReactNode {
  return (
    <QuotedButton<Size, Machine>
      label={t.resize}
      title={`${t.resize} ${nameOf(machine)}`}
      project={machine.project}
      description={t.resizeEffect}
      width={600}
      button={IN_ROW}
      done={(data) => machineState({ data })}
      ask={(size) => quoteSize(machine, size)}
    >
      <SizeFields current={machine.size} />
      <RequireChange />
    </QuotedButton>
  );
}
