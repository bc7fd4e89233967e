/** The signed record of the regions that had a task or its data. */

import { DownloadOutlined } from '@ant-design/icons';
import { Alert, Button } from 'antd';
import type { ReactNode } from 'react';
import { api } from '@/api/client';
import { useNames } from '@/features/resources/codes';
import { labels, texts } from '@/i18n';
import { common } from '@/i18n/common';
import { Rows } from '@/ui/DataTable';
import { download } from '@/ui/download';
import { dateTime, MISSING } from '@/ui/format';
import { Facts, Panel } from '@/ui/Page';
import { Loaded } from '@/ui/states';
import { Chip } from '@/ui/Status';
import type { Task } from '../task';

const t = texts({
  title: ['Residency record', '数据驻留记录'],
  verify: ['To check its signature, download it and run', '如需验证签名，请下载后运行'],
  incomplete: [
    'Places may be missing, because this region did not manage the task throughout.',
    '本区域并非全程管理该任务，记录可能不完整。',
  ],
  allowed: ['Permitted residency', '允许的驻留范围'],
  anywhere: ['Anywhere', '不限'],
  classification: ['Classification', '数据密级'],
  signedBy: ['Signed by', '签发区域'],
  places: ['Where the task and its data have been', '任务及其数据到过的区域'],
  role: ['Role', '角色'],
  had: ['What it had', '持有的数据'],
  location: ['Location', '所在地'],
  from: ['From', '开始'],
  until: ['Until', '结束'],
});

const roleLabel = labels({
  origin: ['Origin', '发起方'],
  executor: ['Ran it', '执行方'],
  custodian: ['Custodian', '托管方'],
  asked: ['Asked', '被询价方'],
});

const dataLabel = labels({
  origin: ['Document, inputs and results', '文档、输入和结果'],
  executor: ['Document, inputs and results of its run', '文档、输入和该次运行的结果'],
  custodian: ['Document, and copies of small files', '文档及较小文件的副本'],
  asked: ['Requirements; as first choice also document and inputs', '资源需求；若为首选，还包括文档和输入'],
});

export function Residency({ task }: { task: Task }): ReactNode {
  const query = api.useQuery('get', '/v1/tasks/{id}/places', { params: { path: { id: task.id } } });
  const cityName = useNames('cities');
  const file = `${task.id}-residency.json`;
  const save = (
    <Button
      icon={<DownloadOutlined aria-hidden />}
      onClick={() => download(file, JSON.stringify(query.data, null, 2), 'application/json')}
    >
      {common.download}
    </Button>
  );
  const howToVerify = (
    <>
      {t.verify} <code>causeway task verify FILE</code>
    </>
  );
  return (
    <Loaded query={query}>
      {({ record }) => (
        <>
          {!record.complete && <Alert type="warning" showIcon title={t.incomplete} />}
          <Panel title={t.title} description={howToVerify} actions={save}>
            <Facts
              items={[
                [t.allowed, record.residency.join(', ') || t.anywhere],
                [t.classification, record.classification],
                [t.signedBy, record.stated_by],
                [common.time, dateTime(record.at)],
              ]}
            />
          </Panel>
          <Panel title={t.places} flush>
            <Rows
              label={t.places}
              rows={record.places.map((place, key) => ({ ...place, key }))}
              rowKey={(place) => place.key}
              empty={null}
              columns={[
                { title: common.region, cell: (place) => place.region },
                { title: t.role, cell: (place) => <Chip>{roleLabel(place.role)}</Chip> },
                {
                  title: t.location,
                  cell: (place) =>
                    [place.city && cityName(place.city), place.province ?? place.country].filter(Boolean).join(' · ') ||
                    MISSING,
                },
                { title: t.had, wrap: true, secondary: true, cell: (place) => dataLabel(place.role) },
                { title: t.from, cell: (place) => dateTime(place.from) },
                { title: t.until, cell: (place) => dateTime(place.until) },
              ]}
            />
          </Panel>
        </>
      )}
    </Loaded>
  );
}
