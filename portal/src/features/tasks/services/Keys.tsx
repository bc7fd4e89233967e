/** The keys with which programs call a service. */

import { useQuery } from '@tanstack/react-query';
import { Form, Input } from 'antd';
import type { ReactNode } from 'react';
import { body, http, type Schema } from '@/api/client';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { CodeBlock } from '@/ui/Copy';
import { DataTable } from '@/ui/DataTable';
import { DialogButton } from '@/ui/Dialog';
import { MISSING } from '@/ui/format';
import { required } from '@/ui/forms';
import { NumberField } from '@/ui/NumberField';
import { Panel } from '@/ui/Page';
import { actionsColumn, IN_ROW } from '@/ui/rowActions';
import { Notice } from '@/ui/states';
import { Time } from '@/ui/Time';
import { usePaging } from '@/ui/url';
import { addressOf, target, type Service } from './service';

const t = texts({
  title: ['Keys', '访问密钥'],
  create: ['Create key', '创建密钥'],
  days: ['Expires after', '有效期'],
  unit: ['days', '天'],
  never: ['Empty for never', '留空表示永不过期'],
  expires: ['Expires', '过期时间'],
  once: [
    'The key is shown only now. This command calls the service with it:',
    '密钥仅显示这一次。可用以下命令调用服务：',
  ],
  revoke: ['Revoke', '吊销'],
  none: ['No program can call it without a key', '程序需要密钥才能调用该服务'],
  revoked: ['The key is revoked', '密钥已撤销'],
});

type Key = Schema['ServiceKeyView'];

export function Keys({ service }: { service: Service }): ReactNode {
  const paging = usePaging();
  const { headers, params } = target(service);
  const keys = useQuery({
    queryKey: ['service-keys', service.project, service.name, paging.query],
    queryFn: () =>
      body(http.GET('/v1/services/{service}/keys', { headers, params: { ...params, query: paging.query } })),
  });

  const create = ({ name, days }: { name: string; days?: number | null }): Promise<Schema['CreatedServiceKey']> => {
    const key = { name, expires_in_s: days ? Math.round(days * 86_400) : undefined };
    return body(http.POST('/v1/services/{service}/keys', { headers, params, body: key }));
  };
  const show = ({ secret }: Schema['CreatedServiceKey']): ReactNode => (
    <div className="stack dialog">
      <CodeBlock text={secret} />
      <div className="muted">{t.once}</div>
      <CodeBlock
        text={`curl -H 'Authorization: Bearer ${secret}' ${addressOf(service)}${service.spec.model ? '/models' : ''}`}
      />
    </div>
  );
  const revoke = ({ name }: Key): ReactNode => (
    <DialogButton
      danger
      label={t.revoke}
      title={`${t.revoke} ${name}`}
      button={IN_ROW}
      done={t.revoked}
      onSubmit={() =>
        http.DELETE('/v1/services/{service}/keys/{service_key}', {
          headers,
          params: { path: { ...params.path, service_key: name } },
        })
      }
    />
  );

  const action = (
    <DialogButton label={t.create} title={t.create} onSubmit={create} result={show}>
      <Form.Item name="name" label={common.name} rules={required()}>
        <Input autoComplete="off" spellCheck={false} />
      </Form.Item>
      <NumberField name="days" label={t.days} extra={t.never} min={0.01} suffix={t.unit} />
    </DialogButton>
  );
  return (
    <Panel flush title={t.title} actions={action}>
      <DataTable<Key>
        label={t.title}
        query={keys}
        paging={paging}
        rowKey={({ name }) => name}
        empty={<Notice title={t.none} />}
        columns={[
          { title: common.name, cell: ({ name }) => name },
          { title: common.user, secondary: true, cell: ({ created_by }) => created_by },
          { title: t.expires, cell: ({ expires_at }) => (expires_at ? <Time value={expires_at} /> : MISSING) },
          actionsColumn(revoke),
        ]}
      />
    </Panel>
  );
}
