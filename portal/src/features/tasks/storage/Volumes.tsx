/** A project's lasting volumes. */

import { useQuery } from '@tanstack/react-query';
import { Form, Input, Select } from 'antd';
import type { ReactNode } from 'react';
import { body, http, POLL, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { quoted, QuotedButton, type Quoted } from '@/features/billing/QuotedDialog';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { DataTable } from '@/ui/DataTable';
import { DialogButton } from '@/ui/Dialog';
import { enumeration } from '@/ui/enumeration';
import { bytes, money } from '@/ui/format';
import { NumberField } from '@/ui/NumberField';
import { created, did, type Named } from '@/ui/outcomes';
import { Page } from '@/ui/Page';
import { actionsColumn, IN_ROW } from '@/ui/rowActions';
import { Notice } from '@/ui/states';
import { Time } from '@/ui/Time';
import { usePaging } from '@/ui/url';
import { useRegions } from '../choices';
import { CurrentProject, ProjectPanel, type InProject } from '../ProjectList';

const GIB = 2 ** 30;
const NAME = /^[a-z]([a-z0-9-]{0,30}[a-z0-9])?$/;

const t = texts({
  title: ['Volumes', '存储卷'],
  about: [
    'Folders that keep their files from one task to the next. A task that uses one runs where it is.',
    '在任务之间保留文件的目录。使用存储卷的任务会在该卷所在的位置运行。',
  ],
  create: ['Create volume', '创建存储卷'],
  createEffect: [
    'Its whole size is charged until it is deleted. It gets a snapshot each day on which it changes.',
    '按全部容量计费，直至删除。内容有变化时，每天自动创建一次快照。',
  ],
  copies: ['Copies', '副本'],
  protect: ['Protect', '启用保护'],
  protectEffect: [
    'It gets a snapshot each day on which it changes, and when its workspace stops. This replaces a schedule.',
    '内容有变化时每天自动创建快照，工作空间停止时也会创建。已有的快照计划将被替换。',
  ],
  nameRule: [
    'Use up to 32 of a-z, 0-9 and -. Begin with a letter, and do not end with -.',
    '最多 32 个小写字母、数字或连字符，以字母开头，且不能以连字符结尾。',
  ],
  ownRegion: ['This region', '本区域'],
  place: ['Place', '位置'],
  size: ['Size', '容量'],
  used: ['Used', '已使用'],
  price: ['Per hour', '每小时费用'],
  free: ['Free of charge', '免费'],
  resize: ['Resize', '扩容'],
  resizeEffect: [
    "A volume can only grow. It then has its pool's current price.",
    '存储卷只能扩大，扩容后按资源池的当前价格计费。',
  ],
  removeEffect: [
    'Its files and its automatic snapshots are deleted, and cannot be restored. If its region is unreachable, the snapshots stay for 30 days.',
    '其中的文件及自动快照将被删除，且无法恢复。若所在区域不可达，快照将保留 30 天。',
  ],
  none: ['This project has no volumes', '该项目没有存储卷'],
  use: ['A task uses one with volumes: [NAME:PATH].', '任务通过 volumes: [名称:路径] 使用存储卷。'],
  protected: ['Automatic snapshots are on', '已启用自动快照'],
});

const states = enumeration({
  ready: ['Ready', '就绪', 'success'],
  creating: ['Creating', '创建中', 'accent'],
  lost: ['Lost', '已丢失', 'danger'],
  deleting: ['Deleting', '删除中'],
  deleted: ['Deleted by its region', '已被所在区域删除', 'warning'],
});

const copies = enumeration({
  empty: ['Empty', '尚未使用'],
  one_copy: ['One copy', '仅一份', 'warning'],
  other_machine: ['Two machines', '两台机器', 'success'],
  other_region: ['Two regions', '两个区域', 'success'],
  outdated: ['Older snapshot', '较早的快照', 'warning'],
});

type Volume = Schema['LastingVolumeView'];

interface Draft {
  name: string;
  gib: number;
  region?: string;
}

function request({ name, gib, region }: Draft): Schema['NewVolume'] {
  return { name, size_bytes: Math.round(gib * GIB), region };
}

function perHour({ price_hour_micro, currency }: Volume): string {
  return price_hour_micro ? money(price_hour_micro, currency) : t.free;
}

async function quoteSnapshots({ project, name }: Volume): Promise<Quoted<unknown>> {
  const path = { volume: name };
  const request = { headers: { 'X-Project': project }, body: { automatic: true } };
  const protect = (query: object): Promise<unknown> =>
    http.PATCH('/v1/volumes/{volume}/snapshot-settings', { ...request, params: { path, query } });

  const quote = await body(http.POST('/v1/volumes/{volume}/snapshot-settings:quote', { ...request, params: { path } }));
  return quoted(quote, protect, null);
}

function Copies({ volume: { protection } }: { volume: Volume }): ReactNode {
  if (!protection) return null;

  const isOutdated = !protection.current && ['other_machine', 'other_region'].includes(protection.copies);
  return (
    <>
      {copies.status(isOutdated ? 'outdated' : protection.copies)}
      {protection.snapshot_at && (
        <div className="muted">
          <Time value={protection.snapshot_at} />
        </div>
      )}
      {protection.problem && <div className="muted">{protection.problem}</div>}
    </>
  );
}

function Size({ min }: { min: number }): ReactNode {
  return <NumberField name="gib" label={t.size} required min={min} suffix="GiB" />;
}

function CreateVolume({ project }: InProject): ReactNode {
  const regions = useRegions();
  const ask = async (draft: Draft): Promise<Quoted<Named>> => {
    const options = { headers: { 'X-Project': project }, body: request(draft) };
    const quote = await body(http.POST('/v1/volumes:quote', options));
    return quoted(quote, (query) => http.POST('/v1/volumes', { ...options, params: { query } }));
  };

  return (
    <QuotedButton<Draft, Named>
      label={t.create}
      title={t.create}
      description={t.createEffect}
      initialValues={{ gib: 10 }}
      done={created}
      ask={ask}
    >
      <Form.Item name="name" label={common.name} rules={[{ required: true, pattern: NAME, message: t.nameRule }]}>
        <Input autoComplete="off" spellCheck={false} />
      </Form.Item>
      <Size min={0.001} />
      <Form.Item name="region" label={common.region}>
        <Select allowClear showSearch placeholder={t.ownRegion} options={regions.map((value) => ({ value }))} />
      </Form.Item>
    </QuotedButton>
  );
}

async function quoteSize({ project, name }: Volume, gib: number): Promise<Quoted<Volume>> {
  const path = { volume: name };
  const request = { headers: { 'X-Project': project }, body: { size_bytes: Math.round(gib * GIB) } };
  const quote = await body(http.POST('/v1/volumes/{volume}/resize:quote', { ...request, params: { path } }));
  return quoted(quote, (query) => body(http.PATCH('/v1/volumes/{volume}', { ...request, params: { path, query } })));
}

function Actions({ volume }: { volume: Volume }): ReactNode {
  const { can } = useAccess();
  const { name, project, state, size_bytes, protection } = volume;
  const lacksQuote = protection && (!protection.quoted || Boolean(protection.problem));
  const target = { headers: { 'X-Project': project }, params: { path: { volume: name } } };
  return (
    <>
      {can('submit', project) && state === 'ready' && (
        <QuotedButton<{ gib: number }, Volume>
          label={t.resize}
          title={`${t.resize} ${name}`}
          description={t.resizeEffect}
          button={IN_ROW}
          done={(resized) => did.reach(name, bytes(resized.size_bytes))}
          ask={({ gib }) => quoteSize(volume, gib)}
        >
          <Size min={size_bytes / GIB} />
        </QuotedButton>
      )}
      {can('submit', project) && state === 'ready' && lacksQuote && (
        <QuotedButton
          label={t.protect}
          title={`${t.protect} ${name}`}
          description={t.protectEffect}
          button={IN_ROW}
          done={t.protected}
          ask={() => quoteSnapshots(volume)}
        />
      )}
      {can('cancel', project) && (
        <DialogButton
          danger
          label={common.remove}
          title={`${common.remove} ${name}`}
          description={t.removeEffect}
          button={IN_ROW}
          done={did.remove(name)}
          onSubmit={() => http.DELETE('/v1/volumes/{volume}', target)}
        />
      )}
    </>
  );
}

function VolumeList({ project }: InProject): ReactNode {
  const { can } = useAccess();
  const paging = usePaging();
  const headers = { 'X-Project': project };
  const volumes = useQuery({
    queryKey: ['volumes', project, paging.query],
    queryFn: () => body(http.GET('/v1/volumes', { headers, params: { query: paging.query } })),
    ...POLL,
  });
  return (
    <ProjectPanel project={project} actions={can('submit', project) && <CreateVolume project={project} />}>
      <DataTable<Volume>
        label={t.title}
        query={volumes}
        paging={paging}
        rowKey={({ name }) => name}
        empty={<Notice title={t.none}>{t.use}</Notice>}
        columns={[
          { title: common.name, cell: ({ name }) => <code>{name}</code> },
          { title: t.place, cell: ({ region, host, pools }) => `${region} / ${host ?? pools.join(', ')}` },
          {
            title: common.state,
            cell: ({ state, problem }) => (
              <>
                {states.status(state)}
                {problem && <div className="muted">{problem}</div>}
              </>
            ),
          },
          { title: t.copies, cell: (volume) => <Copies volume={volume} /> },
          { title: t.size, align: 'right', cell: ({ size_bytes }) => bytes(size_bytes) },
          { title: t.used, align: 'right', cell: ({ used_bytes }) => bytes(used_bytes) },
          { title: t.price, align: 'right', cell: perHour },
          { title: common.created, secondary: true, cell: ({ created_at }) => <Time value={created_at} /> },
          actionsColumn((volume) => <Actions volume={volume} />),
        ]}
      />
    </ProjectPanel>
  );
}

export default function Volumes(): ReactNode {
  return (
    <Page title={t.title} description={t.about}>
      <CurrentProject>{(project) => <VolumeList project={project} />}</CurrentProject>
    </Page>
  );
}
