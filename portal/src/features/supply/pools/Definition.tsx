/** One pool's definition and life cycle. */

import { Alert, Button } from 'antd';
import type { ReactNode } from 'react';
import { Link, useNavigate, useParams } from 'react-router';
import { api, http, POLL } from '@/api/client';
import { useAccess } from '@/api/session';
import { className, useNames } from '@/features/resources/codes';
import { poolPath } from '@/features/resources/usage';
import { labels, texts } from '@/i18n';
import { common } from '@/i18n/common';
import { Rows } from '@/ui/DataTable';
import { DialogButton } from '@/ui/Dialog';
import { bytes, dateTime, milli, MISSING, money, number } from '@/ui/format';
import { Facts, Page, Panel } from '@/ui/Page';
import { Loaded, Notice } from '@/ui/states';
import { PartnerLink, words } from '../shared';
import { Attributes } from './Attributes';
import { Notes } from './Changes';
import { fieldLabel, names, sourceLabel, State, type Definition } from './labels';
import { valueColumns, valueKey } from './Values';

const t = texts({
  class: ['Class', '算力类型'],
  by: ['Changed by', '修改人'],
  chipHour: ['Per chip-hour', '每卡时'],
  coreHour: ['Per core-hour', '每核时'],
  memoryHour: ['Per GiB-hour', '每 GiB 时'],
  capacity: ['Capacity', '算力容量'],
  free: ['What is free now', '查看空闲算力'],
  classes: ['Server classes', '服务器规格'],
  discovered: ['Its plugin reports the servers', '服务器信息由插件上报'],
  values: ['Sources of the values', '数据来源'],
  fixed: [
    'This pool is not defined at run time. Change it at its source.',
    '该资源池不是在运行时定义的，请在其来源处修改。',
  ],
  activated: [(name: string) => `${name} is activated`, (name: string) => `${name} 已启用`],
  deactivated: [(name: string) => `${name} is deactivated`, (name: string) => `${name} 已停用`],
  retired: [(name: string) => `${name} is retired`, (name: string) => `${name} 已注销`],
});

type Verb = 'activate' | 'deactivate' | 'retire';

const verbLabel = labels({
  activate: ['Activate', '启用'],
  deactivate: ['Deactivate', '停用'],
  retire: ['Retire', '退役'],
});
const verbHelp = labels({
  activate: ['It gets new work again.', '将重新接收任务。'],
  deactivate: [
    'It gets no new work. Runs continue, and its identifiers stay registered.',
    '将不再接收新任务。运行中的任务不受影响，算力标识保持注册。',
  ],
  retire: [
    'It is removed, and its identifiers are retired. It must have no runs.',
    '将被移除，其算力标识将被注销。须无运行中的任务。',
  ],
});

/** The life cycle of a pool, or of one of its classes. */
function Moves({ pool, serverClass }: { pool: Definition; serverClass?: string }): ReactNode {
  const active = serverClass ? !pool.inactive_classes.includes(serverClass) : pool.state === 'active';
  const verbs: Verb[] = [active ? 'deactivate' : 'activate', 'retire'];
  return verbs.map((verb) => (
    <DialogButton
      key={verb}
      danger={verb === 'retire'}
      label={verbLabel(verb)}
      button={{ size: serverClass ? 'small' : undefined }}
      title={`${verbLabel(verb)}: ${serverClass ?? pool.name}`}
      description={verbHelp(verb)}
      done={t[`${verb}d`](serverClass ?? pool.name)}
      onSubmit={() =>
        http.POST(`/v1/pool-definitions/{pool}/${verb}`, {
          params: { path: { pool: pool.name } },
          body: { server_class: serverClass, revision: pool.revision },
        })
      }
    />
  ));
}

function DefinitionPage({ pool }: { pool: Definition }): ReactNode {
  const { can, region } = useAccess();
  const navigate = useNavigate();
  const chipName = useNames('chips');
  const { backend, partner, price, classes = [] } = pool.definition;
  const writes = can('supply') && pool.revision > 0 && pool.state !== 'retired';
  const actions = writes && (
    <>
      <Moves pool={pool} />
      <Button type="primary" onClick={() => navigate('edit')}>
        {common.edit}
      </Button>
    </>
  );
  return (
    <Page
      title={pool.name}
      badge={<State state={pool.state} />}
      back={{ to: '/supply/pools', label: names.title }}
      actions={actions}
    >
      {pool.blocked && <Alert type="warning" showIcon title={names.blocked} description={pool.blocked} />}
      <Notes notes={pool.notes} />
      {pool.revision === 0 && <Alert type="info" showIcon title={t.fixed} />}
      <Panel>
        <Facts
          items={[
            [words.backend, backend],
            [words.partner, partner && <PartnerLink name={partner} />],
            [t.class, pool.definition.class && className(pool.definition.class)],
            [t.chipHour, price && money(price.chip_hour_micro, price.currency)],
            [t.coreHour, price && money(price.cpu_core_hour_micro, price.currency)],
            [t.memoryHour, price && money(price.memory_gib_hour_micro, price.currency)],
            [names.source, sourceLabel(pool.source)],
            [words.file, pool.file],
            [t.by, pool.defined_by],
            [names.changed, pool.defined_at && dateTime(pool.defined_at)],
            [t.capacity, pool.state !== 'retired' && <Link to={poolPath(region, pool.name)}>{t.free}</Link>],
          ]}
        />
      </Panel>
      {pool.state !== 'retired' && <Attributes pool={pool} />}
      <Panel title={t.classes} flush>
        <Rows
          label={t.classes}
          rows={classes}
          rowKey={(row) => row.name}
          empty={<Notice title={t.discovered} />}
          columns={[
            { title: common.name, cell: (row) => row.name },
            {
              title: common.state,
              cell: (row) => <State state={pool.inactive_classes.includes(row.name) ? 'inactive' : pool.state} />,
            },
            { title: names.servers, align: 'right', cell: (row) => number(row.servers) },
            {
              title: fieldLabel('chips'),
              cell: ({ chip, per_server: each }) =>
                chip ? `${milli(each.chip_milli)} × ${chipName(chip.model)}` : MISSING,
            },
            { title: fieldLabel('cpu_model'), secondary: true, cell: (row) => chipName(row.cpu_model) || MISSING },
            { title: fieldLabel('cores'), align: 'right', cell: (row) => milli(row.per_server.cpu_milli) },
            { title: fieldLabel('memory'), align: 'right', cell: (row) => bytes(row.per_server.memory_bytes) },
            writes &&
              classes.length > 1 && {
                title: common.actions,
                cell: (row) => (
                  <span className="row">
                    <Moves pool={pool} serverClass={row.name} />
                  </span>
                ),
              },
          ]}
        />
      </Panel>
      {pool.values && pool.values.length > 0 && (
        <Panel title={t.values} flush>
          <Rows label={t.values} rows={pool.values} rowKey={valueKey} empty={null} columns={valueColumns(false)} />
        </Panel>
      )}
    </Page>
  );
}

export default function DefinitionRoute(): ReactNode {
  const { name = '' } = useParams();
  const query = api.useQuery('get', '/v1/pool-definitions/{pool}', { params: { path: { pool: name } } }, POLL);
  return <Loaded query={query}>{(pool) => <DefinitionPage pool={pool} />}</Loaded>;
}
