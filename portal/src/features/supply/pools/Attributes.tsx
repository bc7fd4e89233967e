/** The fields of a pool's identifiers that its operator states, and its network. */

import { Form, Input, Select } from 'antd';
import type { ReactNode } from 'react';
import { api, http, POLL, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { nameOf, useNames, useTable } from '@/features/resources/codes';
import { labels, texts } from '@/i18n';
import { common } from '@/i18n/common';
import { DialogButton } from '@/ui/Dialog';
import { MISSING } from '@/ui/format';
import { did } from '@/ui/outcomes';
import { Facts, Panel } from '@/ui/Page';
import { Loaded } from '@/ui/states';
import type { Definition } from './labels';

const t = texts({
  title: ['Services and network', '服务与网络'],
  set: ['Set attributes', '设置属性'],
  description: ['The pool’s identifiers follow within seconds.', '资源池的算力标识将在数秒内更新。'],
  services: ['Service types', '服务类型'],
  servicesHelp: [
    'Each gets its own identifier, besides that for batch jobs. Leave it empty for those that the backend shows.',
    '除作业标识外，每种服务类型各有一个算力标识。留空则由后端自动识别。',
  ],
  bandwidth: ['External bandwidth', '对外带宽'],
  address: ['Computing address', '算力地址'],
  addressHelp: [
    'An IP address, or N and a node id. All members can see it.',
    'IP 地址，或 N 加节点编号。所有成员可见。',
  ],
  network: ['Network of runs', '任务网络'],
});

const networkLabel = labels({
  host: ['The machine’s network', '主机网络'],
  outbound: ['Outbound only', '仅允许出站'],
  none: ['No network', '无网络'],
});

type Stated = Schema['PoolAttributesView'];

function IdentifierFields(): ReactNode {
  const { data: services = [] } = useTable('service_types');
  return (
    <>
      <Form.Item name="services" label={t.services} extra={t.servicesHelp}>
        <Select mode="multiple" options={services.map((entry) => ({ value: entry.code, label: nameOf(entry) }))} />
      </Form.Item>
      <Form.Item name="bandwidth" label={t.bandwidth}>
        <Input placeholder="400G" />
      </Form.Item>
      <Form.Item name="address" label={t.address} extra={t.addressHelp}>
        <Input placeholder="NHALL3" />
      </Form.Item>
    </>
  );
}

/** The attributes in the form for a new pool. */
export function NewAttributes(): ReactNode {
  return (
    <Panel title={t.title}>
      <div className="fields">
        <IdentifierFields />
      </div>
    </Panel>
  );
}

function Editor({ pool, stated }: { pool: Definition; stated: Stated }): ReactNode {
  const { can } = useAccess();
  const hasNetwork = pool.definition.backend === 'local' && pool.revision > 0 && can('adapters');
  const initialValues: Schema['PoolAttributesChange'] = {
    services: stated.stated_services,
    bandwidth: stated.bandwidth ?? '',
    address: stated.address ?? '',
    network: stated.network,
  };
  return (
    <DialogButton
      label={t.set}
      confirm={common.save}
      title={`${t.set}: ${pool.name}`}
      description={t.description}
      initialValues={initialValues}
      done={did.save(pool.name)}
      onSubmit={(values: Schema['PoolAttributesChange']) =>
        http.POST('/v1/pool-definitions/{pool}/attributes', { params: { path: { pool: pool.name } }, body: values })
      }
    >
      <IdentifierFields />
      {hasNetwork && (
        <Form.Item name="network" label={t.network}>
          <Select options={['host', 'outbound', 'none'].map((value) => ({ value, label: networkLabel(value) }))} />
        </Form.Item>
      )}
    </DialogButton>
  );
}

export function Attributes({ pool }: { pool: Definition }): ReactNode {
  const { can } = useAccess();
  const serviceName = useNames('service_types');
  const params = { path: { pool: pool.name } };
  const query = api.useQuery('get', '/v1/pool-definitions/{pool}/attributes', { params }, POLL);
  return (
    <Panel title={t.title}>
      <Loaded query={query}>
        {(stated) => (
          <div className="stack">
            <Facts
              items={[
                [t.services, stated.services.map((code) => serviceName(code)).join(', ')],
                [t.bandwidth, stated.bandwidth ?? MISSING],
                [t.address, stated.address ?? MISSING],
                [t.network, pool.definition.backend === 'local' && networkLabel(stated.network ?? 'host')],
              ]}
            />
            {can('supply') && (
              <div>
                <Editor pool={pool} stated={stated} />
              </div>
            )}
          </div>
        )}
      </Loaded>
    </Panel>
  );
}
