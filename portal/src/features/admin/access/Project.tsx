/** One project: its members, quota and money. */

import type { ReactNode } from 'react';
import { Link, useParams } from 'react-router';
import { api, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { AddBudget, BudgetTable } from '@/features/billing/Budgets';
import { Accounts } from '@/features/billing/prepaid/Accounts';
import { texts } from '@/i18n';
import { Page, Panel } from '@/ui/Page';
import { Loaded } from '@/ui/states';
import { Grants } from './Grants';
import { Invitations, Invite } from './Invitations';
import { QuotaFacts, SetQuota } from './quotas';

const t = texts({
  all: ['Projects', '项目'],
  fallback: ['Tasks that name no project', '未指定项目的任务'],
  tasks: ['Its tasks', '项目任务'],
  spend: ['Its spend', '项目支出'],
  quota: ['Quota', '配额'],
  quotaAbout: ['The current use, against the limit if there is one.', '当前用量及其上限（如有）。'],
  budgets: ['Budgets', '预算'],
});

function Details({ name, description }: Schema['ProjectView']): ReactNode {
  const { can } = useAccess();
  const search = `?project=${encodeURIComponent(name)}`;
  const links = (
    <>
      {can('view', name) && <Link to={`/tasks${search}`}>{t.tasks}</Link>}
      {can('cost', name) && <Link to={`/billing${search}`}>{t.spend}</Link>}
      {can('grant', name) && <Invite project={name} />}
    </>
  );
  return (
    <Page
      title={name}
      description={name === 'default' ? t.fallback : description}
      back={{ to: '/admin/projects', label: t.all }}
      actions={links}
    >
      <Panel
        title={t.quota}
        description={t.quotaAbout}
        actions={can('quotas') && <SetQuota kind="project" name={name} inRow={false} />}
      >
        <QuotaFacts kind="project" name={name} />
      </Panel>
      <Grants within={name} />
      {can('grant', name) && <Invitations project={name} />}
      {can('cost', name) && (
        <>
          <Panel flush title={t.budgets} actions={can('settle') && <AddBudget project={name} />}>
            <BudgetTable project={name} />
          </Panel>
          <Accounts project={name} />
        </>
      )}
    </Page>
  );
}

export default function Project(): ReactNode {
  const { name = '' } = useParams();
  const query = api.useQuery('get', '/v1/projects/{project}', { params: { path: { project: name } } });
  return <Loaded query={query}>{(project) => <Details {...project} />}</Loaded>;
}
