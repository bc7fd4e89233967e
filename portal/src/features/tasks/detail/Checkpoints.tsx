/** A task's checkpoints, and the tasks that it continues or is continued by. */

import { Alert } from 'antd';
import type { ReactNode } from 'react';
import { Link } from 'react-router';
import { http } from '@/api/client';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { Rows } from '@/ui/DataTable';
import { bytes, dateTime } from '@/ui/format';
import { NodeDetail } from '@/ui/NodeDetail';
import { Panel } from '@/ui/Page';
import { Loaded } from '@/ui/states';
import { useCheckpoints } from '../choices';
import { useSpec } from '../document';
import { hasEnded, taskPath, type Task } from '../task';
import { Download } from './Download';

const t = texts({
  title: ['Checkpoints', '检查点'],
  of: [(path: string) => `Copies of the folder ${path}.`, (path: string) => `文件夹 ${path} 的副本。`],
  one: [(sequence: number) => `checkpoint ${sequence}`, (sequence: number) => `检查点 ${sequence}`],
  saved: ['Saved', '保存时间'],
  atProvider: ['Newest', '最新检查点'],
  inOtherRegion: ['Copy in another region', '异地副本'],
  size: ['Size', '大小'],
  noneYet: ['None has been saved yet.', '尚未保存检查点。'],
  none: ['None is stored.', '没有已保存的检查点。'],
  notSaving: ['Progress is not being saved', '当前进度未被保存'],
  resumed: ['This task continues an earlier one', '本任务接续自先前的任务'],
  retried: ['This task was retried as a new one', '本任务已作为新任务重试'],
});

function Related({ id, label }: { id?: string | null; label: string }): ReactNode {
  const link = id && (
    <Link className="underlined" to={taskPath(id)}>
      {label}
    </Link>
  );
  return link && <Alert showIcon type="info" title={link} />;
}

export function CheckpointNotes({ task }: { task: Task }): ReactNode {
  const { warning, resumed_from, retried_as } = useCheckpoints(task).data ?? {};
  return (
    <>
      {warning && (
        <Alert showIcon type="warning" title={t.notSaving} description={<NodeDetail>{warning}</NodeDetail>} />
      )}
      <Related id={resumed_from} label={t.resumed} />
      <Related id={retried_as} label={t.retried} />
    </>
  );
}

export function Checkpoints({ task }: { task: Task }): ReactNode {
  const [query, folder] = [useCheckpoints(task), useSpec(task.id).data?.checkpoint?.path];
  if (!folder) return null;
  const path = { id: task.id };
  const tier = (label: string, one?: { region: string; saved_at: string } | null): string =>
    one ? ` ${label}: ${one.region}, ${dateTime(one.saved_at)}.` : '';
  const tiers = tier(t.atProvider, query.data?.at_provider) + tier(t.inOtherRegion, query.data?.in_other_region);
  return (
    <Panel flush title={t.title} description={t.of(folder) + tiers}>
      <Loaded query={query}>
        {({ items }) => (
          <Rows
            label={t.title}
            rows={items}
            rowKey={({ fence, sequence, digest }) => `${fence} ${sequence} ${digest}`}
            empty={<p className="panel-body muted">{hasEnded(task) ? t.none : t.noneYet}</p>}
            columns={[
              { title: t.saved, cell: (one) => dateTime(one.saved_at) },
              { title: common.region, secondary: true, cell: (one) => one.region },
              { title: t.size, align: 'right', secondary: true, cell: (one) => bytes(one.size_bytes) },
              {
                title: common.actions,
                align: 'right',
                cell: ({ digest, sequence }) => (
                  <Download
                    digest={digest}
                    label={t.one(sequence)}
                    fileName={`checkpoint-${sequence}.tar`}
                    prepare={() =>
                      http.GET('/v1/tasks/{id}/checkpoint', { params: { path, query: { checkpoint: digest } } })
                    }
                  />
                ),
              },
            ]}
          />
        )}
      </Loaded>
    </Panel>
  );
}
