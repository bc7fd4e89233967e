/** A project's services. */

import { useQuery } from '@tanstack/react-query';
import { Select } from 'antd';
import type { ReactNode } from 'react';
import { Link } from 'react-router';
import { body, http, POLL } from '@/api/client';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { DataTable } from '@/ui/DataTable';
import { MISSING } from '@/ui/format';
import { Page, Panel } from '@/ui/Page';
import { Loaded, NoPermission, Notice } from '@/ui/states';
import { Time } from '@/ui/Time';
import { usePaging, useQueryParams } from '@/ui/url';
import { useProjects } from '../choices';
import { serviceStates, withDetail, words, type Service } from './service';

const t = texts({
  about: [
    'Models and other HTTP services, with replicas in any region behind one endpoint.',
    '模型及其他 HTTP 服务：副本可位于任意区域，共用一个访问入口。',
  ],
  none: ['This project has no services', '该项目没有服务'],
  start: ['Start one with causeway service up FILE.', '使用 causeway service up FILE 启动服务。'],
});

function ServiceList({ projects, project }: { projects: string[]; project: string }): ReactNode {
  const [, change] = useQueryParams();
  const paging = usePaging();
  const services = useQuery({
    queryKey: ['services', project, paging.query],
    queryFn: () =>
      body(http.GET('/v1/services', { headers: { 'X-Project': project }, params: { query: paging.query } })),
    ...POLL,
  });
  const address = (name: string): string => `/tasks/services/${name}?project=${encodeURIComponent(project)}`;
  return (
    <Panel flush>
      <div className="toolbar">
        <Select
          showSearch
          aria-label={common.project}
          popupMatchSelectWidth={false}
          value={project}
          options={projects.map((value) => ({ value }))}
          onChange={(value) => change({ project: value })}
        />
      </div>
      <DataTable<Service>
        label={words.services}
        query={services}
        paging={paging}
        rowKey={({ name }) => name}
        empty={<Notice title={t.none}>{t.start}</Notice>}
        columns={[
          { title: common.name, cell: ({ name }) => <Link to={address(name)}>{name}</Link> },
          { title: common.state, wrap: true, cell: (one) => withDetail(serviceStates.status(one.state), one.detail) },
          { title: words.model, cell: ({ spec }) => spec.model ?? MISSING },
          { title: words.ready, align: 'right', cell: ({ ready, wanted }) => `${ready} / ${wanted}` },
          { title: words.inFlight, align: 'right', cell: ({ in_flight }) => in_flight },
          { title: words.version, align: 'right', secondary: true, cell: ({ version }) => version },
          { title: common.created, secondary: true, cell: ({ created_at }) => <Time value={created_at} /> },
        ]}
      />
    </Panel>
  );
}

export default function Services(): ReactNode {
  const [params] = useQueryParams();
  return (
    <Page title={words.services} description={t.about}>
      <Loaded query={useProjects('view')}>
        {(projects) => {
          const project = [params.project, 'default', projects[0]].find((name) => name && projects.includes(name));
          return project ? <ServiceList projects={projects} project={project} /> : <NoPermission />;
        }}
      </Loaded>
    </Page>
  );
}
