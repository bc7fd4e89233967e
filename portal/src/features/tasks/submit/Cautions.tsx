/** What a valid document could cost its author: lost files, lost progress, and the node's own warnings. */

import { Alert } from 'antd';
import type { ReactNode } from 'react';
import type { Schema } from '@/api/client';
import { texts } from '@/i18n';
import { NodeNote } from '@/ui/NodeDetail';

const t = texts({
  leftBehind: [
    "No output is named. New files stay in the region that runs the task for a limited time, and can be fetched from the task's page.",
    '未指定输出文件。新生成的文件会在运行区域保留一段时间，可在任务页面取回。',
  ],
  deleted: [
    'No output is named. Only the log comes back, and the files that the program writes are deleted.',
    '未指定输出文件。只会取回日志，程序生成的文件将被删除。',
  ],
  noCheckpoint: [
    'No checkpoint folder is named. If this long run is interrupted, it starts again from the beginning.',
    '未指定检查点文件夹。长时间运行一旦中断，将从头开始。',
  ],
});

/** The CLI warns at the same length. */
const LONG_RUN_S = 4 * 3600;

/** A warning of the node. */
export function Warning({ text }: { text: string }): ReactNode {
  return <NodeNote text={text} fallback="节点给出了一条提醒。" />;
}

export function Cautions({ document, warnings }: { document: Schema['TaskSpec']; warnings: string[] }): ReactNode {
  const { resources, inputs = [], outputs = [], checkpoint, max_runtime } = document;
  const keepsFiles = Boolean(resources?.chips) || inputs.some(({ path, folder }) => folder && path === '.');
  return (
    <>
      {outputs.length === 0 && <Alert showIcon type="info" title={keepsFiles ? t.leftBehind : t.deleted} />}
      {!checkpoint && Number(max_runtime) > LONG_RUN_S && <Alert showIcon type="warning" title={t.noCheckpoint} />}
      {warnings.map((warning) => (
        <Alert key={warning} showIcon type="warning" title={<Warning text={warning} />} />
      ))}
    </>
  );
}
