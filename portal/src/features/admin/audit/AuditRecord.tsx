import type { ReactNode } from 'react';
import { Link, useParams } from 'react-router';
import { api } from '@/api/client';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { problemTitle } from '@/i18n/problems';
import { Rows } from '@/ui/DataTable';
import { dateTime, number } from '@/ui/format';
import { Facts, Page, Panel } from '@/ui/Page';
import { Loaded, NotFound } from '@/ui/states';
import { action, outcomes, w, type Entry } from './words';

const t = texts({
  record: [(seq: string) => `Record ${seq}`, (seq: string) => `第 ${seq} 条记录`],
  call: ['Call', '调用'],
  status: ['HTTP status', 'HTTP 状态码'],
  error: ['Error', '错误'],
  count: ['Calls in this summary', '汇总的调用次数'],
  dropped: ['Records dropped', '丢弃的记录数'],
  values: ['Recorded values', '记录的内容'],
  field: ['Field', '字段'],
  value: ['Value', '值'],
  chain: ['Hash chain', '哈希链'],
  hash: ['This record', '本条记录'],
  previous: ['The record before it', '上一条记录'],
});

/** Nested objects become rows with names such as `weights.price`. */
function flatten(value: unknown, name: string): [name: string, text: string][] {
  if (Array.isArray(value) && value.every((item) => typeof item !== 'object'))
    return [[name, value.join(', ') || common.none]];
  if (typeof value !== 'object' || value === null) return [[name, `${value ?? common.none}`]];
  return Object.entries(value).flatMap(([key, inner]) => flatten(inner, name ? `${name}.${key}` : key));
}

/** Links a value to the other records that have it. */
function related(filter: string, value?: string | null): ReactNode {
  return value && <Link to={`/admin/audit?${new URLSearchParams({ [filter]: value })}`}>{value}</Link>;
}

function Details({ entry }: { entry: Entry }): ReactNode {
  const values = flatten(entry.detail ?? {}, '');
  return (
    <Page
      title={action(entry)}
      badge={entry.outcome && outcomes.status(entry.outcome)}
      description={`${t.record(number(entry.seq))} · ${dateTime(entry.time)}`}
      back={{ to: '/admin/audit', label: w.log }}
    >
      <div className="with-aside">
        <div className="stack">
          <Panel title={t.call} description={entry.path && <code>{`${entry.method} ${entry.path}`}</code>}>
            <Facts
              items={[
                [common.user, related('principal', entry.principal)],
                [common.project, related('project', entry.project)],
                [w.address, related('address', entry.address)],
                [w.token, related('token_id', entry.token_id)],
                [t.status, entry.status],
                [t.error, entry.error && problemTitle(entry.error)],
                [common.reason, entry.reason],
                [t.count, entry.count],
                [t.dropped, entry.left_out],
                [w.trace, related('trace_id', entry.trace_id), 'line'],
              ]}
            />
          </Panel>
          {values.length > 0 && (
            <Panel flush title={t.values}>
              <Rows
                label={t.values}
                rows={values}
                rowKey={([name]) => name}
                empty={null}
                columns={[
                  { title: t.field, width: '30%', cell: ([name]) => <span className="mono">{name}</span> },
                  { title: t.value, wrap: true, cell: ([, text]) => text },
                ]}
              />
            </Panel>
          )}
        </div>
        <Panel title={t.chain}>
          <Facts
            items={[
              [t.hash, <code>{entry.hash}</code>, 'line'],
              [t.previous, <code>{entry.prev}</code>, 'line'],
            ]}
          />
        </Panel>
      </div>
    </Page>
  );
}

export default function AuditRecord(): ReactNode {
  const seq = Number(useParams().seq);
  const valid = Number.isSafeInteger(seq) && seq > 0;
  const query = api.useQuery('get', '/v1/audit/{seq}', { params: { path: { seq } } }, { enabled: valid });
  return valid ? <Loaded query={query}>{(entry) => <Details entry={entry} />}</Loaded> : <NotFound />;
}
