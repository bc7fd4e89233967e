/** A project's services. */

import { useQuery } from '@tanstack/react-query';
import { Button } from 'antd';
import type { ReactNode } from 'react';
import { Link, useNavigate } from 'react-router';
import { body, http, POLL } from '@/api/client';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { DataTable } from '@/ui/DataTable';
import { MISSING } from '@/ui/format';
import { Page } from '@/ui/Page';
import { Notice } from '@/ui/states';
import { Time } from '@/ui/Time';
import { usePaging } from '@/ui/url';
import { CurrentProject, ProjectPanel, type InProject } from '../ProjectList';
import { formPath } from '../submit/kinds';
import { serviceStates, withDetail, words, type Service } from './service';

const t = texts({
  about: [
    'Models and other HTTP services, with replicas in any region behind one endpoint.',
    '模型及其他 HTTP 服务：副本可位于任意区域，共用一个访问入口。',
  ],
  none: ['This project has no services', '该项目没有服务'],
  create: ['New service', '新建服务'],
});

function ServiceList({ project }: InProject): ReactNode {
  const { can } = useAccess();
  const navigate = useNavigate();
  const paging = usePaging();
  const services = useQuery({
    queryKey: ['services', project, paging.query],
    queryFn: () =>
      body(http.GET('/v1/services', { headers: { 'X-Project': project }, params: { query: paging.query } })),
    ...POLL,
  });
  const address = (name: string): string => `/tasks/services/${name}?project=${encodeURIComponent(project)}`;
  const create = <Button onClick={() => void navigate(formPath('service', project))}>{t.create}</Button>;
  return (
    <ProjectPanel project={project} actions={can('submit', project) && create}>
      <DataTable<Service>
        label={words.services}
        query={services}
        paging={paging}
        rowKey={({ name }) => name}
        empty={<Notice title={t.none} />}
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
    </ProjectPanel>
  );
}

export default function Services(): ReactNode {
  return (
    <Page title={words.services} description={t.about}>
      <CurrentProject>{(project) => <ServiceList project={project} />}</CurrentProject>
    </Page>
  );
}
