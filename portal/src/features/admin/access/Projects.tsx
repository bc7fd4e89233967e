import { Checkbox, Form } from 'antd';
import type { ReactNode } from 'react';
import { Link } from 'react-router';
import { api, http, queries, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { DataTable } from '@/ui/DataTable';
import { DialogButton } from '@/ui/Dialog';
import { created, did, type Named } from '@/ui/outcomes';
import { Page, Panel } from '@/ui/Page';
import { actionsColumn, IN_ROW } from '@/ui/rowActions';
import { Notice } from '@/ui/states';
import { usePaging } from '@/ui/url';
import { UrlTabs } from '@/ui/UrlTabs';
import { Described } from '../parts';
import { DescriptionField, NameField, w } from './fields';
import { quotaColumns, SetQuota } from './quotas';
import { Secrets } from './Secrets';

const t = texts({
  title: ['Projects and quotas', '项目与配额'],
  about: [
    'A project owns tasks and their data. Figures are the current use, against the limit if there is one.',
    '任务及其数据归属于项目。表中为当前用量及其上限（如有）。',
  ],
  projects: ['Projects', '项目'],
  secrets: ['Secrets', '密钥'],
  regions: ['Quotas of regions', '区域配额'],
  regionsAbout: ["What each region may use of this region's pools.", '各区域可使用本区域资源池的额度。'],
  fallback: ['Tasks that name no project', '未指定项目的任务'],
  add: ['Add project', '添加项目'],
  reuse: ['If a removed project had this name, take over its tasks and data', '如有已删除的同名项目，接管其任务和数据'],
  removeEffect: [
    'Its grants and tokens are removed too. It must have no open tasks, bookings, services or data.',
    '其授权和令牌将一并删除。项目中不得有未结束的任务、预订、服务或数据。',
  ],
  empty: ['You have no role in any project', '你在任何项目中都没有角色'],
});

type Project = Schema['ProjectView'];

/** It always exists. */
const DEFAULT_PROJECT = 'default';

async function remove(project: string): Promise<void> {
  await http.DELETE('/v1/projects/{project}', { params: { path: { project } } });
  // The row must be gone before everything is refreshed, because its quota no longer exists.
  await queries.refetchQueries({ queryKey: ['get', '/v1/projects'] });
  queries.removeQueries({ queryKey: ['quota', 'project', project] });
}

function ProjectList(): ReactNode {
  const { can } = useAccess();
  const paging = usePaging();
  const projects = api.useQuery('get', '/v1/projects', { params: { query: paging.query } });
  const actions = ({ name }: Project): ReactNode => (
    <>
      {can('quotas') && <SetQuota kind="project" name={name} />}
      {can('users') && (
        <DialogButton
          danger
          label={common.remove}
          title={w.remove(name)}
          description={t.removeEffect}
          button={{ ...IN_ROW, disabled: name === DEFAULT_PROJECT }}
          done={did.remove(name)}
          onSubmit={() => remove(name)}
        />
      )}
    </>
  );
  return (
    <Panel flush>
      <DataTable<Project>
        label={t.projects}
        query={projects}
        paging={paging}
        rowKey={({ name }) => name}
        empty={<Notice title={t.empty} />}
        columns={[
          {
            title: common.project,
            cell: ({ name, description }) => (
              <Described
                note={
                  name === DEFAULT_PROJECT
                    ? t.fallback
                    : description && (
                        <span className="truncate" title={description}>
                          {description}
                        </span>
                      )
                }
              >
                <Link to={`/admin/projects/${encodeURIComponent(name)}`}>{name}</Link>
              </Described>
            ),
          },
          ...quotaColumns<Project>('project'),
          (can('quotas') || can('users')) && actionsColumn(actions),
        ]}
      />
    </Panel>
  );
}

function RegionQuotas(): ReactNode {
  const { can } = useAccess();
  const paging = usePaging();
  const members = api.useQuery('get', '/v1/members', { params: { query: { state: 'active', ...paging.query } } });
  const data = members.data && { ...members.data, items: members.data.items.map(({ region }) => ({ name: region })) };
  return (
    <Panel flush title={t.regions} description={t.regionsAbout}>
      <DataTable<{ name: string }>
        label={t.regions}
        query={{ data, error: members.error, refetch: members.refetch }}
        paging={paging}
        rowKey={({ name }) => name}
        empty={null}
        columns={[
          {
            title: common.region,
            cell: ({ name }) => <Link to={`/admin/members/${encodeURIComponent(name)}`}>{name}</Link>,
          },
          ...quotaColumns('region'),
          can('quotas') && actionsColumn(({ name }) => <SetQuota kind="region" name={name} />),
        ]}
      />
    </Panel>
  );
}

export default function Projects(): ReactNode {
  const { can, canAnywhere } = useAccess();
  const add = can('users') && (
    <DialogButton<Schema['NewProject'], Named>
      label={t.add}
      title={t.add}
      button={{ type: 'primary' }}
      done={created}
      onSubmit={(body) => http.POST('/v1/projects', { body })}
    >
      <NameField />
      <DescriptionField />
      <Form.Item name="reuse" valuePropName="checked">
        <Checkbox>{t.reuse}</Checkbox>
      </Form.Item>
    </DialogButton>
  );
  return (
    <Page title={t.title} description={t.about} actions={add}>
      <UrlTabs
        tabs={[
          { key: 'projects', label: t.projects, children: <ProjectList /> },
          canAnywhere('secrets') && { key: 'secrets', label: t.secrets, children: <Secrets /> },
          can('inspect') && { key: 'regions', label: t.regions, children: <RegionQuotas /> },
        ]}
      />
    </Page>
  );
}
