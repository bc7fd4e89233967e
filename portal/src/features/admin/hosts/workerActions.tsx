/** Inviting, draining and removing workers. */

import { Button, Checkbox, Form, Input, Select } from 'antd';
import type { ReactNode } from 'react';
import { choices } from '@/api/choices';
import { body, http, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { useAction } from '@/ui/actions';
import { CodeBlock } from '@/ui/Copy';
import { DialogButton } from '@/ui/Dialog';
import { dateTime } from '@/ui/format';
import { required } from '@/ui/forms';
import { NumberField } from '@/ui/NumberField';
import { did } from '@/ui/outcomes';
import { IN_ROW } from '@/ui/rowActions';

const t = texts({
  invite: ['Add a worker', '添加工作机'],
  inviteEffect: ['You get a command that admits one machine.', '将生成一条命令，可供一台机器加入。'],
  address: ["The node's address for workers", '工作机连接节点的地址'],
  addressHint: [
    "HOST:PORT. If empty, the one in the node's configuration.",
    '格式为 主机:端口。留空则使用节点配置中的地址。',
  ],
  run: [
    (time: string) => `Run this on the machine before ${time}. It is shown only once.`,
    (time: string) => `请在 ${time} 之前在该机器上运行。此命令仅显示一次。`,
  ],
  drain: ['Drain', '排空'],
  drainTitle: [(name: string) => `Drain ${name}?`, (name: string) => `排空 ${name}？`],
  drainEffect: ['It accepts no new work until you put it back in service.', '恢复服务之前将不再接收新任务。'],
  deadline: ['Move the remaining runs after', '多久之后迁移剩余的运行'],
  deadlineHint: [
    'They save their checkpoints and are placed again. If empty, they continue to their end or to an earlier deadline.',
    '届时将保存检查点并重新调度。留空则继续运行至结束，或至此前设定的期限。',
  ],
  minutes: ['minutes', '分钟'],
  uncordon: ['Put back in service', '恢复服务'],
  removeTitle: [(name: string) => `Remove ${name}?`, (name: string) => `删除 ${name}？`],
  removeEffect: [
    'Its certificate is revoked. To join again it needs a new invitation.',
    '其证书将被吊销，重新加入需要新的邀请。',
  ],
  force: ['Give up its runs, so that their tasks are placed again', '放弃其上的运行，使任务重新调度'],
  closed: [(name: string) => `${name} accepts no new work`, (name: string) => `${name} 不再接收新任务`],
  opened: [(name: string) => `${name} is no longer drained`, (name: string) => `${name} 已解除排空`],
});

export function InviteWorker({ pools }: { pools: string[] }): ReactNode {
  return (
    <DialogButton<Schema['InviteWorker'], Schema['WorkerInvitation']>
      label={t.invite}
      title={t.invite}
      description={t.inviteEffect}
      confirm={common.create}
      button={{ type: 'primary' }}
      initialValues={{ pool: pools[0] }}
      onSubmit={({ pool, address }) =>
        body(http.POST('/v1/workers:invite', { body: { pool, address: address?.trim() || undefined } }))
      }
      result={({ command, expires_at }) => (
        <div className="stack dialog">
          {t.run(dateTime(expires_at))}
          <CodeBlock text={command} />
        </div>
      )}
    >
      <Form.Item name="pool" label={common.pool} rules={required()}>
        <Select options={choices(pools)} />
      </Form.Item>
      <Form.Item name="address" label={t.address} extra={t.addressHint}>
        <Input autoComplete="off" />
      </Form.Item>
    </DialogButton>
  );
}

export function WorkerActions({ worker: { name, drained, runs } }: { worker: Schema['WorkerView'] }): ReactNode {
  const { can } = useAccess();
  const path = { worker: name };
  const service = ({ data }: { data?: Schema['WorkerView'] }): string =>
    data?.drained ? t.closed(name) : t.opened(name);
  const uncordon = useAction(() => http.POST('/v1/workers/{worker}/uncordon', { params: { path }, body: {} }), service);
  const drain = ({ minutes }: { minutes?: number | null }): Promise<{ data?: Schema['WorkerView'] }> =>
    http.POST('/v1/workers/{worker}/drain', {
      params: { path },
      body: { deadline_s: minutes == null ? undefined : minutes * 60 },
    });
  return (
    <>
      {can('pools') && drained && (
        <Button {...IN_ROW} loading={uncordon.pending} onClick={() => uncordon.run()}>
          {t.uncordon}
        </Button>
      )}
      {can('pools') && (!drained || runs > 0) && (
        <DialogButton
          label={t.drain}
          title={t.drainTitle(name)}
          description={t.drainEffect}
          button={IN_ROW}
          done={service}
          onSubmit={drain}
        >
          <NumberField name="minutes" label={t.deadline} extra={t.deadlineHint} decimals={0} suffix={t.minutes} />
        </DialogButton>
      )}
      {can('adapters') && (
        <DialogButton<{ force?: boolean }, unknown>
          danger
          label={common.remove}
          title={t.removeTitle(name)}
          description={t.removeEffect}
          button={IN_ROW}
          done={did.remove(name)}
          onSubmit={(query) => http.DELETE('/v1/workers/{worker}', { params: { path, query } })}
        >
          {runs > 0 && (
            <Form.Item name="force" valuePropName="checked">
              <Checkbox>{t.force}</Checkbox>
            </Form.Item>
          )}
        </DialogButton>
      )}
    </>
  );
}
