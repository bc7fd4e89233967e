import { DownloadOutlined } from '@ant-design/icons';
import { Button } from 'antd';
import type { ReactNode } from 'react';
import { send, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { useAction } from '@/ui/actions';
import { CopyButton } from '@/ui/Copy';
import { Rows } from '@/ui/DataTable';
import { bytes } from '@/ui/format';
import { Panel } from '@/ui/Page';
import type { Task } from '../task';

const t = texts({
  title: ['Outputs', '输出文件'],
  file: ['File', '文件'],
  digest: ['SHA-256', 'SHA-256'],
  archive: ['tar archive', 'tar 归档'],
  expired: ['Expired', '已过期'],
  size: ['Size', '大小'],
  missing: ['Optional, and not returned:', '未返回的可选输出：'],
});

type Output = Schema['ArtifactView'];

/** The browser streams the file to disk. It would not say why a download failed, so the file is requested first. */
async function save({ path, digest, archive_of }: Output): Promise<void> {
  const url = `/v1/artifacts/${encodeURIComponent(digest)}`;
  await (await send(url)).body?.cancel();
  const link = document.createElement('a');
  link.href = url;
  const name = path.split('/').at(-1) ?? path;
  link.download = archive_of ? name.replace(/\.causeway\.tar$/, '.tar') : name;
  link.click();
}

export function Outputs({ task }: { task: Task }): ReactNode {
  const { can } = useAccess();
  const download = useAction(save, { quiet: true });
  const missing = task.missing_outputs?.map(({ path }) => path) ?? [];
  if (task.artifacts.length + missing.length === 0) return null;
  return (
    <Panel title={t.title} description={missing.length > 0 && `${t.missing} ${missing.join(', ')}`} flush>
      <Rows
        label={t.title}
        rows={task.artifacts}
        rowKey={(output) => output.path}
        empty={null}
        columns={[
          {
            title: t.file,
            cell: ({ path, archive_of }) => (
              <span className="output-path">
                {archive_of ?? path} {archive_of && <small className="muted">{t.archive}</small>}
              </span>
            ),
          },
          {
            title: t.digest,
            secondary: true,
            cell: ({ digest }) => (
              <span className="row">
                <code className="muted">{digest.slice(7, 19)}</code> <CopyButton text={digest} />
              </span>
            ),
          },
          { title: t.size, align: 'right', cell: (output) => bytes(output.size_bytes) },
          can('outputs', task.project) && {
            title: common.actions,
            align: 'right',
            width: 120,
            cell: (output) => (
              <Button
                size="small"
                icon={<DownloadOutlined aria-hidden />}
                aria-label={`${common.download} ${output.archive_of ?? output.path}`}
                disabled={output.expired}
                onClick={() => download.run(output)}
              >
                {output.expired ? t.expired : common.download}
              </Button>
            ),
          },
        ]}
      />
    </Panel>
  );
}
