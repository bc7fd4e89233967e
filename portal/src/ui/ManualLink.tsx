import type { ReactNode } from 'react';
import { manualPath } from '@/app/manual';
import { texts } from '@/i18n';

const t = texts({ more: ['Read more in the manual', '查看手册（英文）'] });

/** A link to a page such as `docs/jobs/run.md`. It opens a new tab, so that an open form is kept. */
export function ManualLink({ page }: { page: string }): ReactNode {
  return (
    <small>
      <a href={manualPath(page)} target="_blank">
        {t.more}
      </a>
    </small>
  );
}
