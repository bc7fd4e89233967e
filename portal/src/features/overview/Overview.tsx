import { PlusOutlined } from '@ant-design/icons';
import { Button } from 'antd';
import type { ReactNode } from 'react';
import { Link, useNavigate } from 'react-router';
import { usePools } from '@/api/lists';
import { useAccess } from '@/api/session';
import { NETWORK_TAB, p, usePaths } from '@/features/admin/members/paths';
import { useTable, type Entry } from '@/features/resources/codes';
import { useMembers } from '@/features/tasks/choices';
import { texts } from '@/i18n';
import { Page, Panel } from '@/ui/Page';
import { Loaded, Loading } from '@/ui/states';
import { OpenAlerts, RecentTasks } from './Activity';
import { Attention } from './Attention';
import { Capacity } from './Capacity';
import { Federation, Legend } from './Federation';
import { Figures } from './Figures';
import { Guests } from './Guests';
import './overview.css';

const t = texts({
  title: ['Overview', '总览'],
  create: ['New task', '新建任务'],
  federation: ['Federation', '联邦'],
  online: [
    (up: number, all: number) => `${up} of ${all} ${all === 1 ? 'region' : 'regions'} online`,
    (up: number, all: number) => `${up} / ${all} 个区域在线`,
  ],
});

const NO_CITIES: Entry[] = [];

function FederationPanel(): ReactNode {
  const [members, pools, cities] = [useMembers(), usePools(), useTable('cities')];
  const { can } = useAccess();
  const paths = usePaths().data?.peers ?? [];
  const shown = members.data?.filter(({ state }) => state !== 'expelled') ?? [];
  const admitted = shown.filter(({ state }) => state !== 'waiting');
  const online = admitted.filter(({ state, connection }) => state === 'active' && connection !== 'away');
  return (
    <Panel
      title={t.federation}
      description={members.data && t.online(online.length, admitted.length)}
      actions={
        <>
          <Legend />
          {can('inspect') && <Link to={NETWORK_TAB}>{p.network}</Link>}
        </>
      }
      flush
    >
      <Loaded query={members}>
        {() =>
          cities.isPending || pools.isPending ? (
            <Loading />
          ) : (
            <Federation members={shown} paths={paths} pools={pools.data ?? []} cities={cities.data ?? NO_CITIES} />
          )
        }
      </Loaded>
    </Panel>
  );
}

export default function Overview(): ReactNode {
  const { can, canAnywhere } = useAccess();
  const navigate = useNavigate();
  const create = canAnywhere('submit') && (
    <Button type="primary" icon={<PlusOutlined aria-hidden />} onClick={() => void navigate('/tasks/new')}>
      {t.create}
    </Button>
  );
  return (
    <Page title={t.title} actions={create}>
      <Attention />
      <Figures />
      <Guests />
      <div className="overview-row">
        <FederationPanel />
        <Capacity />
      </div>
      <div className="overview-row">
        {canAnywhere('view') && <RecentTasks />}
        {can('alerts') && <OpenAlerts />}
      </div>
    </Page>
  );
}
