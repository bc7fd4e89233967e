/** One registered identifier. */

import { Alert, Button, Form, Input } from 'antd';
import type { ReactNode } from 'react';
import { Link, useNavigate, useParams } from 'react-router';
import { api, http, POLL, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { DialogButton } from '@/ui/Dialog';
import { dateTime } from '@/ui/format';
import { Facts, Page, Panel } from '@/ui/Page';
import { Loaded } from '@/ui/states';
import { poolPath } from '../usage';
import { Anatomy, CpiText } from './Anatomy';
import { History } from './History';
import { IdentifierState } from './state';

const t = texts({
  back: ['Identifiers', '算力标识'],
  owner: ['Owner', '所属区域'],
  revision: ['Revision', '修订'],
  changed: ['Changed', '更新时间'],
  successor: ['Successor', '后继标识'],
  successorHelp: ['Optional: the key of the identifier that replaces it.', '可选：取代它的标识的标识键。'],
  revise: ['Revise', '修订'],
  retire: ['Retire', '注销'],
  retireTitle: ['Retire this identifier?', '注销该算力标识？'],
  retireHelp: [
    'It will still resolve, marked as retired. This cannot be undone.',
    '注销后仍可解析，但会标记为已注销。此操作无法撤销。',
  ],
  pending: ['A change is stored and waits for a quorum of the registry.', '变更已保存，正在等待注册表达到法定多数。'],
  disputed: [
    (region: string) => `${region} disputes this identifier.`,
    (region: string) => `${region} 对该标识提出争议。`,
  ],
  refused: ['The registry refused a change.', '注册表拒绝了一项变更。'],
  retired: ['The identifier is retired', '标识已注销'],
});

type View = Schema['IdentifierView'];

function Actions({ identifier: { key, revision } }: { identifier: View }): ReactNode {
  const navigate = useNavigate();
  const retire = ({ successor }: { successor?: string }): Promise<unknown> =>
    http.POST('/v1/identifiers/{key}/retire', {
      params: { path: { key }, header: { 'If-Match': `"${revision}"` } },
      body: { successor: successor?.trim() || null },
    });
  return (
    <>
      <Button onClick={() => navigate('revise')}>{t.revise}</Button>
      <DialogButton
        danger
        label={t.retire}
        title={t.retireTitle}
        description={t.retireHelp}
        done={t.retired}
        onSubmit={retire}
      >
        <Form.Item name="successor" label={t.successor} extra={t.successorHelp}>
          <Input />
        </Form.Item>
      </DialogButton>
    </>
  );
}

function IdentifierPage({ identifier }: { identifier: View }): ReactNode {
  const { region, can } = useAccess();
  const { key, cpi, state, revision, successor, refused } = identifier;
  const committed = state === 'active' || state === 'retired';
  const resolved = api.useQuery('post', '/v1/identifiers:resolve', { body: { key } }, { enabled: committed }).data;
  const description = resolved && 'identifier' in resolved ? resolved.description : undefined;
  const status = description?.status;
  return (
    <Page
      title={key}
      badge={<IdentifierState identifier={identifier} />}
      back={{ to: '/resources/identifiers', label: t.back }}
      actions={
        state === 'active' &&
        identifier.owner_region === region &&
        can('identifiers') && <Actions identifier={identifier} />
      }
    >
      {identifier.pending && <Alert type="info" showIcon title={t.pending} />}
      {identifier.disputes?.map(({ raised_by: by, kind, reason, upheld }) => (
        <Alert
          key={by + kind}
          type={upheld ? 'error' : 'warning'}
          showIcon
          title={t.disputed(by)}
          description={reason}
        />
      ))}
      {refused && <Alert type="error" showIcon title={t.refused} description={refused.detail} />}
      <Panel>
        <Facts
          items={[
            [t.owner, identifier.owner_region],
            [common.pool, status && <Link to={poolPath(status.region, status.pool)}>{status.pool}</Link>],
            [t.revision, revision],
            [t.changed, identifier.committed_at && dateTime(identifier.committed_at)],
            [
              t.successor,
              successor && (
                <Link className="truncate mono" to={`/resources/identifiers/${successor}`}>
                  {successor}
                </Link>
              ),
            ],
          ]}
        />
      </Panel>
      <Panel title={common.details}>
        {description?.cpi === cpi ? <Anatomy description={description} /> : <CpiText cpi={cpi} />}
      </Panel>
      {committed && <History id={key} revision={revision} />}
    </Page>
  );
}

export default function Identifier(): ReactNode {
  const { key = '' } = useParams();
  const query = api.useQuery(
    'get',
    '/v1/identifiers/{key}',
    { params: { path: { key }, query: { pending: true } } },
    POLL,
  );
  return <Loaded query={query}>{(identifier) => <IdentifierPage identifier={identifier} />}</Loaded>;
}
