/** How much of their quotas and budgets a researcher's projects have used. */

import type { ReactNode } from 'react';
import { Link } from 'react-router';
import { useProjectNames } from '@/api/choices';
import { api, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { rounded } from '@/features/billing/currency';
import { texts } from '@/i18n';
import { milli, MISSING } from '@/ui/format';
import { Facts, Panel } from '@/ui/Page';
import './overview.css';

const t = texts({
  title: ['Your projects', '我的项目'],
  all: ['All projects', '全部项目'],
  chips: ['Chips in use', '在用加速卡'],
  cores: ['Cores in use', '在用 CPU 核'],
  month: ['Budget left this month', '本月剩余预算'],
  total: ['Budget left in total', '累计剩余预算'],
});

const SHOWN_MAX = 4;
const REFRESH = { refetchInterval: 30_000 };

function share(quota?: Schema['LimitView']): string {
  if (!quota) return MISSING;
  return quota.limit == null ? milli(quota.used) : `${milli(quota.used)} / ${milli(quota.limit)}`;
}

function Project({ project }: { project: string }): ReactNode {
  const enabled = useAccess().can('cost', project);
  const quota = api.useQuery('get', '/v1/quotas/projects/{project}', { params: { path: { project } } }, REFRESH).data;
  const budgets = api.useQuery('get', '/v1/budgets', { params: { query: { project } } }, { ...REFRESH, enabled }).data;
  const left = (span: 'month' | 'total'): string | undefined =>
    budgets?.items
      .filter((budget) => budget.span === span)
      .map(({ available_micro, currency }) => rounded(available_micro, currency))
      .join(', ');
  return (
    <div className="own-project">
      <Link to={`/admin/projects/${encodeURIComponent(project)}`}>{project}</Link>
      <Facts
        items={[
          [t.chips, share(quota?.chip_milli)],
          [t.cores, share(quota?.cpu_milli)],
          [t.month, left('month')],
          [t.total, left('total')],
        ]}
      />
    </div>
  );
}

export function Projects(): ReactNode {
  const { can } = useAccess();
  const projects = useProjectNames().filter((name) => can('submit', name));
  return (
    <Panel title={t.title} actions={<Link to="/admin/projects">{t.all}</Link>} flush>
      {projects.slice(0, SHOWN_MAX).map((project) => (
        <Project key={project} project={project} />
      ))}
    </Panel>
  );
}
