/** A project's secrets, beside its other data. */

import type { ReactNode } from 'react';
import { Secrets } from '@/features/admin/access/Secrets';
import { texts } from '@/i18n';
import { Page } from '@/ui/Page';

const t = texts({
  title: ['Secrets', '密钥'],
  about: ['Tokens and passwords that tasks read as environment variables.', '任务通过环境变量读取的令牌和密码。'],
});

export default function SecretsPage(): ReactNode {
  return (
    <Page title={t.title} description={t.about}>
      <Secrets />
    </Page>
  );
}
