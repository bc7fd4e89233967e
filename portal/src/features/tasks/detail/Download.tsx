import { DownloadOutlined } from '@ant-design/icons';
import { Button } from 'antd';
import type { ReactNode } from 'react';
import { send } from '@/api/client';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { useAction } from '@/ui/actions';
import { whenFetched } from '../commands';

const t = texts({ gone: ['Expired or deleted', '已过期或已删除'] });

interface DownloadProps {
  digest: string;
  /** What is downloaded, for screen readers. */
  label: string;
  fileName: string;
  expired?: boolean;
  /** The request that has the node fetch the artifact from another region. */
  prepare?: () => Promise<unknown>;
}

/** The browser streams the file to disk. It would not say why a download failed, so the file is requested first. */
async function save({ digest, fileName, prepare }: DownloadProps): Promise<void> {
  if (prepare) await whenFetched(prepare);
  const url = `/v1/artifacts/${encodeURIComponent(digest)}`;
  // This request must not count as the download.
  await (await send(url, { headers: { Prefer: 'explicit-receipt' } })).body?.cancel();
  Object.assign(document.createElement('a'), { href: url, download: fileName }).click();
}

export function Download(props: DownloadProps): ReactNode {
  const download = useAction(save, null);
  if (props.expired) return <span className="muted">{t.gone}</span>;
  return (
    <Button
      size="small"
      icon={<DownloadOutlined aria-hidden />}
      aria-label={`${common.download} ${props.label}`}
      loading={download.pending}
      onClick={() => download.run(props)}
    >
      {common.download}
    </Button>
  );
}
