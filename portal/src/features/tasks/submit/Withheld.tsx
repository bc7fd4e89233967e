/** Names the credentials that were left out of a folder. */

import { Alert } from 'antd';
import type { ReactNode } from 'react';
import { texts } from '@/i18n';

const t = texts({
  withheld: [
    (names: string) =>
      `Credentials are not sent: ${names}. To send one, add the line !NAME to .causewayignore in the folder, and choose it again.`,
    (names: string) =>
      `以下凭据未上传：${names}。如需上传，请在该文件夹的 .causewayignore 中添加一行 !文件名，再重新选择。`,
  ],
});

export function Withheld({ credentials }: { credentials: string[] }): ReactNode {
  return credentials.length > 0 && <Alert showIcon type="warning" title={t.withheld(credentials.join(', '))} />;
}
