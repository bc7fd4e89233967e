/** One service: its replicas and traffic, and a box to try its model. */

import { keepPreviousData, useQuery } from '@tanstack/react-query';
import { Alert, Button } from 'antd';
import type { ReactNode } from 'react';
import { Link, useNavigate, useParams } from 'react-router';
import { body, http, POLL, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { quoted, QuotedButton, type Quoted } from '@/features/billing/QuotedDialog';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { Rows } from '@/ui/DataTable';
import { DialogButton } from '@/ui/Dialog';
import { enumeration } from '@/ui/enumeration';
import { MISSING, money } from '@/ui/format';
import { NodeNote } from '@/ui/NodeDetail';
import { NumberField } from '@/ui/NumberField';
import { reached, type Stateful } from '@/ui/outcomes';
import { Facts, Page, Panel, Stat } from '@/ui/Page';
import { Loaded, Notice } from '@/ui/states';
import { Time } from '@/ui/Time';
import { useLifetimeCosts } from '../lifetime';
import { Lineage } from '../lineage/Lineage';
import { costText } from '../list/runs';
import { CurrentProject, type InProject } from '../ProjectList';
import { formPath } from '../submit/kinds';
import { replicaOfService } from './documents';
import { Keys } from './Keys';
import { addressOf, serviceStates, target, withDetail, words, type Service } from './service';
import { Traffic } from './Traffic';
import { TryModel } from './TryModel';

const REPLICAS_MAX = 256;

const t = texts({
  scale: ['Scale', '调整副本数'],
  scaleEffect: [
    'The load decides within this range, until the next update.',
    '在下次更新之前，副本数将根据负载在此范围内调整。',
  ],
  min: ['Fewest replicas', '最少副本数'],
  max: ['Most replicas', '最多副本数'],
  range: [
    (min: number, max: number) => `${min} to ${max} allowed`,
    (min: number, max: number) => `允许 ${min} 至 ${max} 个`,
  ],
  rollback: ['Roll back', '回滚'],
  rollbackEffect: [
    (version: number) => `Its replicas are replaced, a few at a time, by those of version ${version}.`,
    (version: number) => `副本将分批替换为版本 ${version}。`,
  ],
  restart: ['Restart', '重启'],
  restartEffect: [
    'New replicas start first, and then take over from the present ones.',
    '先启动新副本，再由其接替现有副本。',
  ],
  cost: ['Cost so far', '累计费用'],
  stops: ['Stops', '停止时间'],
  down: ['Take down', '下线'],
  downEffect: [
    'Its replicas finish their requests and stop. The service and its keys are then removed.',
    '副本处理完现有请求后停止，随后删除该服务及其密钥。',
  ],
  queued: ['Requests waiting', '排队中的请求'],
  address: ['Address', '访问地址'],
  replica: ['Replica', '副本'],
  spot: ['spot', '抢占式'],
  price: ['Per hour', '每小时费用'],
  started: ['Started', '启动时间'],
  failedTask: ['Last failed replica', '最近失败的副本'],
  noReplicas: ['It has no replicas', '当前没有副本'],
  takenDown: ['The service is being taken down', '服务正在下线'],
});

const replicaStates = enumeration({
  waiting: ['Waiting', '等待中'],
  starting: ['Starting', '启动中', 'accent'],
  ready: ['Ready', '就绪', 'success'],
  unready: ['Not ready', '未就绪', 'warning'],
  draining: ['Draining', '排空中'],
  stopping: ['Stopping', '停止中'],
});

function listOf({ project }: Service): string {
  return `/tasks/services?project=${encodeURIComponent(project)}`;
}

// These quotes have no offer to show, because replicas come and go.

async function quoteScale(service: Service, range: Schema['ScaleService']): Promise<Quoted<Stateful>> {
  const request = { ...target(service), body: range };
  const scale = (query: object): Promise<Stateful> =>
    http.POST('/v1/services/{service}/scale', { ...request, params: { ...request.params, query } });
  return quoted(await body(http.POST('/v1/services/{service}/scale:quote', request)), scale, null);
}

async function quoteRestart(service: Service): Promise<Quoted<Stateful>> {
  const request = { ...target(service), body: {} };
  const restart = (query: object): Promise<Stateful> =>
    http.POST('/v1/services/{service}/restart', { ...request, params: { ...request.params, query } });
  return quoted(await body(http.POST('/v1/services/{service}/restart:quote', request)), restart, null);
}

async function quoteRollback(service: Service, version: number): Promise<Quoted<Stateful>> {
  const request = { ...target(service), body: { version } };
  const rollBack = (query: object): Promise<Stateful> =>
    http.POST('/v1/services/{service}/rollback', { ...request, params: { ...request.params, query } });
  return quoted(await body(http.POST('/v1/services/{service}/rollback:quote', request)), rollBack, null);
}

function Actions({ service }: { service: Service }): ReactNode {
  const { can } = useAccess();
  const navigate = useNavigate();
  const { name, project, spec, previous_version: version } = service;
  if (service.state === 'stopping') return null;
  return (
    <>
      {can('submit', project) && (
        <Button onClick={() => void navigate(formPath('service', project, { service: name }))}>{common.edit}</Button>
      )}
      {can('submit', project) && (
        <QuotedButton<Schema['ScaleService'], Stateful>
          label={t.scale}
          title={`${t.scale} ${name}`}
          description={t.scaleEffect}
          initialValues={{ min_replicas: spec.min_replicas, max_replicas: spec.max_replicas }}
          done={reached(name, serviceStates.label)}
          ask={(range) => quoteScale(service, range)}
        >
          <NumberField name="min_replicas" label={t.min} required max={REPLICAS_MAX} decimals={0} />
          <NumberField name="max_replicas" label={t.max} required max={REPLICAS_MAX} decimals={0} />
        </QuotedButton>
      )}
      {can('submit', project) && (
        <QuotedButton
          label={t.restart}
          title={`${t.restart} ${name}`}
          description={t.restartEffect}
          done={reached(name, serviceStates.label)}
          ask={() => quoteRestart(service)}
        />
      )}
      {can('submit', project) && version != null && (
        <QuotedButton
          label={t.rollback}
          title={`${t.rollback} ${name}`}
          description={t.rollbackEffect(version)}
          done={reached(name, serviceStates.label)}
          ask={() => quoteRollback(service, version)}
        />
      )}
      {can('cancel', project) && (
        <DialogButton
          danger
          label={t.down}
          title={`${t.down} ${name}`}
          description={t.downEffect}
          done={t.takenDown}
          onSubmit={() => http.DELETE('/v1/services/{service}', target(service)).then(() => navigate(listOf(service)))}
        />
      )}
    </>
  );
}

function Replicas({ replicas }: { replicas: Schema['ServiceReplica'][] }): ReactNode {
  return (
    <Panel title={words.replicas} flush>
      <Rows
        label={words.replicas}
        rows={replicas}
        rowKey={({ number }) => number}
        empty={<Notice title={t.noReplicas} />}
        columns={[
          {
            title: t.replica,
            cell: ({ number, task }) => (task ? <Link to={`/tasks/${task}`}>{number}</Link> : number),
          },
          { title: common.state, wrap: true, cell: (one) => withDetail(replicaStates.status(one.state), one.detail) },
          { title: words.version, align: 'right', cell: ({ version }) => version },
          {
            title: common.region,
            cell: ({ region, pool, spot }) => (region ? `${region} / ${pool}${spot ? ` (${t.spot})` : ''}` : MISSING),
          },
          { title: words.inFlight, align: 'right', cell: ({ in_flight }) => in_flight },
          { title: t.price, align: 'right', cell: (one) => money(one.price_hour_micro, one.currency) },
          { title: t.started, secondary: true, cell: ({ started_at }) => <Time value={started_at} /> },
        ]}
      />
    </Panel>
  );
}

/** Shows nothing until the current version has had a replica. */
function ServiceLineage({ service }: { service: Service }): ReactNode {
  const { project, name, version, state } = service;
  const hasReplica = service.replicas.some((replica) => replica.version === version && replica.task);
  const query = useQuery({
    queryKey: ['service-replica', project, name, { version, hasReplica }],
    queryFn: () => replicaOfService(service),
    placeholderData: keepPreviousData,
  });
  return (
    <Loaded query={query}>
      {(replica) => replica && <Lineage project={project} subject={replica.id} service={service} state={state} />}
    </Loaded>
  );
}

function Details({ service }: { service: Service }): ReactNode {
  const { can } = useAccess();
  const { name, project, spec, state, detail, failed_task: failed } = service;
  const costOf = useLifetimeCosts(project, [service.id]);
  return (
    <Page
      title={name}
      badge={serviceStates.status(state)}
      back={{ to: listOf(service), label: words.services }}
      actions={<Actions service={service} />}
    >
      {detail && (
        <Alert
          showIcon
          type={state === 'failed' ? 'error' : 'info'}
          title={<NodeNote text={detail} fallback="该服务需要关注。" />}
        />
      )}
      <div className="stats">
        <Stat
          label={words.ready}
          value={`${service.ready} / ${service.wanted}`}
          note={t.range(spec.min_replicas, spec.max_replicas)}
        />
        <Stat label={words.inFlight} value={service.in_flight} />
        <Stat label={t.queued} value={service.queued} />
      </div>
      <Panel>
        <Facts
          items={[
            [words.model, service.models?.join(', ') || spec.model],
            [t.address, addressOf(service), 'line'],
            [words.version, service.version],
            [t.cost, costText(costOf(service.id))],
            [t.stops, service.stops_at && <Time value={service.stops_at} />],
            [common.project, project],
            [t.failedTask, failed && <Link to={`/tasks/${failed}`}>{failed.slice(-8)}</Link>],
          ]}
        />
      </Panel>
      {spec.model && can('submit', project) && <TryModel project={project} service={name} />}
      <Replicas replicas={service.replicas} />
      {can('submit', project) && <Keys service={service} />}
      <Traffic service={service} />
      <ServiceLineage key={service.version} service={service} />
    </Page>
  );
}

function LoadedService({ project }: InProject): ReactNode {
  const { name = '' } = useParams();
  const service = useQuery({
    queryKey: ['service', project, name],
    queryFn: () => body(http.GET('/v1/services/{service}', target({ project, name }))),
    ...POLL,
  });
  return <Loaded query={service}>{(data) => <Details service={data} />}</Loaded>;
}

export default function ServicePage(): ReactNode {
  return <CurrentProject>{(project) => <LoadedService project={project} />}</CurrentProject>;
}
