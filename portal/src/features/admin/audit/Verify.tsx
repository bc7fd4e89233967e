import { Alert } from 'antd';
import type { ReactNode } from 'react';
import { body, http, type Schema } from '@/api/client';
import { labels, texts } from '@/i18n';
import { DialogButton } from '@/ui/Dialog';
import { number } from '@/ui/format';
import { NumberField } from '@/ui/NumberField';
import { Facts } from '@/ui/Page';
import { Status } from '@/ui/Status';
import { Described, NodeLines } from '../parts';

const t = texts({
  verify: ['Verify', '校验'],
  title: ['Verify the audit log', '校验审计日志'],
  about: [
    'The node reads the whole log, and compares it with the checkpoints that the other members hold.',
    '节点将读取全部日志，并与其他成员保存的检查点进行比对。',
  ],
  from: ['Start at record', '起始记录序号'],
  fromHint: ['Only to skip damage whose cause you know.', '仅在需要跳过已知原因的损坏时填写。'],
  intact: ['The log is intact', '日志完整'],
  damaged: ['The log is damaged', '日志已损坏'],
  records: ['Records checked', '已校验的记录'],
  uncovered: ['Not yet covered by a peer', '尚无其他成员见证'],
  range: [
    (first: number, last: number) => `records ${first} to ${last}`,
    (first: number, last: number) => `第 ${first} 至 ${last} 条`,
  ],
  peers: ['Checkpoints at other members', '其他成员保存的检查点'],
  silent: ['no answer', '未响应'],
});

const damage = labels({
  altered: ['Altered', '内容被改动'],
  removed: ['Removed', '记录被删除'],
  inserted: ['Inserted', '记录被插入'],
  reordered: ['Out of order', '顺序被打乱'],
  truncated: ['Cut short', '日志被截断'],
  rewritten: ['Rewritten', '日志被重写'],
  lost_in_restore: ['Lost in a restore', '恢复备份时丢失'],
  unsigned: ['No valid checkpoint', '缺少有效的检查点'],
});

function report({ intact, records, uncovered, problems, peers, notes }: Schema['AuditReport']): ReactNode {
  return (
    <div className="stack dialog">
      <Alert type={intact ? 'success' : 'error'} showIcon title={intact ? t.intact : t.damaged} />
      {problems.map(({ kind, seq, last_seq, message }, index) => (
        <Described key={index} note={<span lang="en">{message}</span>}>
          <strong>{damage(kind)}</strong> · {t.range(seq, last_seq)}
        </Described>
      ))}
      <Facts
        items={[
          [t.records, number(records)],
          [t.uncovered, number(uncovered)],
        ]}
      />
      {peers.length > 0 && (
        <div>
          <small className="muted">{t.peers}</small>
          <div className="row">
            {peers.map(({ region, checkpoints, error }) => (
              <Status key={region} tone={error ? 'warning' : checkpoints > 0 ? 'success' : 'neutral'}>
                {region} · {error ? t.silent : number(checkpoints)}
              </Status>
            ))}
          </div>
        </div>
      )}
      {notes.length > 0 && <NodeLines lines={notes} />}
    </div>
  );
}

export function Verify(): ReactNode {
  const verify = ({ from }: { from?: number | null }): Promise<Schema['AuditReport']> =>
    body(http.GET('/v1/audit:verify', { params: { query: { from: from ?? undefined } } }));
  return (
    <DialogButton
      label={t.verify}
      title={t.title}
      description={t.about}
      button={{ type: 'primary' }}
      onSubmit={verify}
      result={report}
    >
      <NumberField name="from" label={t.from} extra={t.fromHint} min={1} decimals={0} placeholder="1" />
    </DialogButton>
  );
}
