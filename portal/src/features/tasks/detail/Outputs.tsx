import type { ReactNode } from 'react';
import { Link } from 'react-router';
import { api, http, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { CopyButton } from '@/ui/Copy';
import { Rows } from '@/ui/DataTable';
import { bytes } from '@/ui/format';
import { Panel } from '@/ui/Page';
import { formPath } from '../submit/kinds';
import type { Task } from '../task';
import { Download } from './Download';

const t = texts({
  title: ['Outputs', '输出文件'],
  file: ['File', '文件'],
  digest: ['SHA-256', 'SHA-256'],
  archive: ['tar archive', 'tar 归档'],
  serve: ['Serve', '部署为服务'],
  size: ['Size', '大小'],
  missing: ['Optional, and not returned:', '未返回的可选输出：'],
});

function fileName({ path, archive_of }: Schema['ArtifactView']): string {
  const name = path.split('/').at(-1) ?? path;
  return archive_of ? name.replace(/\.causeway\.tar$/, '.tar') : name;
}

export function Outputs({ task }: { task: Task }): ReactNode {
  const { can, region } = useAccess();
  // Only this list says which outputs are gone.
  const listed = api.useQuery(
    'get',
    '/v1/tasks/{id}/artifacts',
    { params: { path: { id: task.id }, header: { Prefer: 'stored-names' } } },
    { enabled: task.artifacts.length > 0 },
  );
  const missing = task.missing_outputs?.map(({ path }) => path) ?? [];
  if (task.artifacts.length + missing.length === 0) return null;

  // An audit finds a downloaded archive by its SHA-256 only once the node knows that.
  const hashArchives = (): Promise<unknown> =>
    http.GET('/v1/tasks/{id}/artifacts', { params: { path: { id: task.id }, query: { wait: true } } });
  const mayServe = task.origin === region && can('submit', task.project);
  const serveLink = ({ path, archive_of, expired }: Schema['ArtifactView']): ReactNode => {
    const output = archive_of ?? path;
    if (!mayServe || expired || output === 'metrics.json') return null;
    return (
      <Link to={formPath('service', task.project ?? '', { from: task.id, output })} aria-label={`${t.serve} ${output}`}>
        {t.serve}
      </Link>
    );
  };
  return (
    <Panel title={t.title} description={missing.length > 0 && `${t.missing} ${missing.join(', ')}`} flush>
      <Rows
        label={t.title}
        rows={listed.data?.items ?? task.artifacts}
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
            cell: (output) => (
              <span className="row row-actions">
                {serveLink(output)}
                <Download
                  digest={output.digest}
                  label={output.archive_of ?? output.path}
                  fileName={fileName(output)}
                  expired={output.expired}
                  prepare={output.archive_of ? hashArchives : undefined}
                />
              </span>
            ),
          },
        ]}
      />
    </Panel>
  );
}
