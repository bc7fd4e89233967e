/** A project's datasets, their versions, and the regions that have them. */

import { useQuery } from '@tanstack/react-query';
import { Button, Form, Select } from 'antd';
import type { ReactNode } from 'react';
import { Link } from 'react-router';
import { body, http, POLL, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { quoted, QuotedButton, type Quoted } from '@/features/billing/QuotedDialog';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { CodeBlock } from '@/ui/Copy';
import { DataTable } from '@/ui/DataTable';
import { DialogButton } from '@/ui/Dialog';
import { bytes, number } from '@/ui/format';
import { NodeDetail } from '@/ui/NodeDetail';
import { Page } from '@/ui/Page';
import { actionsColumn, IN_ROW } from '@/ui/rowActions';
import { Loaded, Notice } from '@/ui/states';
import { Time } from '@/ui/Time';
import { usePaging, useQueryParams, type Paging } from '@/ui/url';
import { useRegions } from '../choices';
import { PartsSwitch, useHidesParts } from '../parts';
import { CurrentProject, ProjectPanel, type InProject } from '../ProjectList';
import { Cache } from './Cache';
import { OneCopy, ProtectDataset } from './Copies';
import { versionPath, versionsPath } from './paths';
import { UploadDataset } from './UploadDataset';
import { useVersion, VersionFacts } from './VersionFacts';

type Dataset = Schema['DatasetView'];

const t = texts({
  title: ['Datasets', '数据集'],
  about: [
    'Folders that are uploaded once, cached in each region, and read by tasks as data:NAME.',
    '上传一次、在各区域缓存的目录，任务通过 data:名称 读取。',
  ],
  all: ['All datasets', '全部数据集'],
  version: ['Version', '版本'],
  open: [
    (version: number) => `Version ${version} and its lineage`,
    (version: number) => `版本 ${version} 及其数据血缘`,
  ],
  size: ['Size', '大小'],
  files: ['Files', '文件数'],
  stored: ['Stored in', '存储区域'],
  restrictions: ['Restricted to', '限制范围'],
  none: ['This project has no datasets', '该项目没有数据集'],
  hidden: [
    (count: number) => `Hidden datasets of built environments: ${count}`,
    (count: number) => `已隐藏 ${count} 个运行环境的数据集`,
  ],
  shown: ['The datasets of built environments are included', '已包含运行环境的数据集'],
  copy: ['Copy to…', '复制到…'],
  copyEffect: [
    'The region stores it until the copy is deleted, and another region charges its price for storage.',
    '该区域将一直保存此副本，直到副本被删除；其他区域按其存储价格收费。',
  ],
  copying: [(region: string) => `copying to ${region}`, (region: string) => `正在复制到 ${region}`],
  failed: [(region: string) => `the copy to ${region} failed`, (region: string) => `复制到 ${region} 失败`],
  remove: [(name: string) => `Delete ${name}`, (name: string) => `删除 ${name}`],
  removeEffect: ['This cannot be undone. Other versions stay.', '此操作无法撤销。其他版本不受影响。'],
  what: ['What to delete', '删除范围'],
  lost: [(regions: string) => `Lost in ${regions}`, (regions: string) => `${regions} 中的副本已丢失`],
  encrypted: [(region: string) => `${region} (encrypted)`, (region: string) => `${region}（已加密）`],
  everywhere: ['The version, in all regions', '所有区域中的该版本'],
  only: [(region: string) => `Only the copy in ${region}`, (region: string) => `仅 ${region} 中的副本`],
  requested: ['The copy is requested', '已申请副本'],
  removed: ['The removal was accepted', '已受理删除'],
});

function isEncryptedIn(dataset: Dataset, region: string): boolean {
  return dataset.encrypted_in?.includes(region) ?? false;
}

function Places({ dataset }: { dataset: Dataset }): ReactNode {
  return (
    <>
      {dataset.stored_in.map((region) => (isEncryptedIn(dataset, region) ? t.encrypted(region) : region)).join(', ')}
      {dataset.lost_in?.length ? <div className="muted">{t.lost(dataset.lost_in.join(', '))}</div> : null}
      <OneCopy why={dataset.one_copy} />
      {dataset.copying.map(({ region, failed, done_bytes, detail }) => (
        <div key={region} className="muted">
          {failed ? t.failed(region) : `${t.copying(region)}, ${bytes(done_bytes)}`}
          <NodeDetail>{detail}</NodeDetail>
        </div>
      ))}
    </>
  );
}

function Details({ dataset: { project, reference } }: { dataset: Dataset }): ReactNode {
  return <Loaded query={useVersion(project, reference)}>{(dataset) => <VersionFacts dataset={dataset} />}</Loaded>;
}

async function quoteCopy({ project, reference: dataset }: Dataset, region: string): Promise<Quoted<unknown>> {
  const headers = { 'X-Project': project };
  const copy = (query: object): Promise<unknown> =>
    http.PUT('/v1/datasets/{dataset}/copies/{region}', { headers, params: { path: { dataset, region }, query } });

  const request = { headers, params: { path: { dataset } }, body: { region } };
  return quoted(await body(http.POST('/v1/datasets/{dataset}/copy:quote', request)), copy, null);
}

function Actions({ dataset: found }: { dataset: Dataset }): ReactNode {
  const { can } = useAccess();
  const { project, reference: dataset, stored_in } = found;
  const lacksReadable = (region: string): boolean => !stored_in.includes(region) || isEncryptedIn(found, region);
  const targets = useRegions().filter((region) => !found.site_folder && lacksReadable(region));
  const places = [...new Set([...stored_in, ...found.copying.map(({ region }) => region)])];
  const headers = { 'X-Project': project };
  const copy = (region: string) => ({ headers, params: { path: { dataset, region } } });
  return (
    <>
      {can('submit', project) && found.one_copy?.cause === 'unconfirmed' && <ProtectDataset dataset={found} />}
      {can('submit', project) && targets.length > 0 && (
        <QuotedButton<{ region: string }, unknown>
          label={t.copy}
          confirm={common.copy}
          title={dataset}
          description={t.copyEffect}
          button={IN_ROW}
          done={t.requested}
          ask={({ region }) => quoteCopy(found, region)}
        >
          <Form.Item name="region" label={common.region} rules={[{ required: true }]}>
            <Select options={targets.map((value) => ({ value }))} />
          </Form.Item>
        </QuotedButton>
      )}
      {can('cancel', project) && (
        <DialogButton<{ region?: string }, unknown>
          danger
          label={common.remove}
          title={t.remove(dataset)}
          description={t.removeEffect}
          button={IN_ROW}
          initialValues={{ region: '' }}
          done={t.removed}
          onSubmit={({ region }) =>
            region
              ? http.DELETE('/v1/datasets/{dataset}/copies/{region}', copy(region))
              : http.DELETE('/v1/datasets/{dataset}', { headers, params: { path: { dataset } } })
          }
        >
          {places.length > 1 && (
            <Form.Item name="region" label={t.what}>
              <Select
                options={[
                  { value: '', label: t.everywhere },
                  ...places.map((value) => ({ value, label: t.only(value) })),
                ]}
              />
            </Form.Item>
          )}
        </DialogButton>
      )}
    </>
  );
}

function DatasetList({ project }: InProject): ReactNode {
  const { can } = useAccess();
  const [{ name }, change] = useQueryParams();
  const paging = usePaging();
  const hidesParts = useHidesParts() && !name;
  const read = (page: Paging['query'], builds: boolean) =>
    body(http.GET('/v1/datasets', { headers: { 'X-Project': project }, params: { query: { ...page, name, builds } } }));
  const datasets = useQuery({
    queryKey: ['datasets', project, { ...paging.query, name, hidesParts }],
    queryFn: async () => {
      const shown = await read(paging.query, !hidesParts);
      const all = hidesParts ? await read({ limit: 1, page_token: undefined }, true) : shown;
      return { ...shown, hidden: (all.total ?? 0) - (shown.total ?? 0) };
    },
    ...POLL,
  });
  const actions = (
    <>
      {name && <Button onClick={() => change({ name: null })}>{t.all}</Button>}
      {can('submit', project) && <UploadDataset project={project} />}
    </>
  );
  return (
    <ProjectPanel project={project} actions={actions}>
      <DataTable<Dataset>
        label={t.title}
        query={datasets}
        paging={paging}
        rowKey={({ reference }) => reference}
        expandable={{ columnTitle: common.details, expandedRowRender: (dataset) => <Details dataset={dataset} /> }}
        empty={
          <Notice title={t.none}>
            <CodeBlock text={`causeway data put corpus ./corpus --project ${project}`} />
          </Notice>
        }
        columns={[
          {
            title: common.name,
            cell: (row) => (name ? row.name : <Link to={versionsPath(project, row.name)}>{row.name}</Link>),
          },
          {
            title: t.version,
            align: 'right',
            cell: (row) => (
              <Link to={versionPath(row)} aria-label={t.open(row.version)}>
                {row.version}
              </Link>
            ),
          },
          { title: t.size, align: 'right', cell: ({ size_bytes }) => bytes(size_bytes) },
          { title: t.files, align: 'right', secondary: true, cell: ({ files }) => number(files) },
          { title: t.stored, wrap: true, cell: (dataset) => <Places dataset={dataset} /> },
          {
            title: t.restrictions,
            secondary: true,
            cell: ({ residency, classifications }) => [...residency, ...classifications].join(', '),
          },
          { title: common.created, secondary: true, cell: ({ created_at }) => <Time value={created_at} /> },
          actionsColumn((dataset) => <Actions dataset={dataset} />),
        ]}
      />
      <PartsSwitch hidden={datasets.data?.hidden} hiddenText={t.hidden} shownText={t.shown} />
    </ProjectPanel>
  );
}

export default function Datasets(): ReactNode {
  const { can } = useAccess();
  return (
    <Page title={t.title} description={t.about}>
      <CurrentProject>{(project) => <DatasetList project={project} />}</CurrentProject>
      {can('inspect') && <Cache />}
    </Page>
  );
}
