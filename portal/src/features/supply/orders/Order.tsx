/** One work order: what to do, and what has happened. */

import { Alert, Checkbox } from 'antd';
import type { ReactNode } from 'react';
import { Link, useParams } from 'react-router';
import { api } from '@/api/client';
import { useAccess } from '@/api/session';
import { labels, texts } from '@/i18n';
import { common } from '@/i18n/common';
import { useAction } from '@/ui/actions';
import { CodeBlock } from '@/ui/Copy';
import { bytes, dateTime, duration } from '@/ui/format';
import { Facts, Page, Panel } from '@/ui/Page';
import { Loaded } from '@/ui/states';
import { Activity, PartnerLink, words } from '../shared';
import { act, OrderActions } from './actions';
import { translated } from './builtIn';
import { Attachments, Comments } from './Discussion';
import { Flags, hardware, kindLabel, OrderState, type Order } from './labels';

const t = texts({
  back: ['Work orders', '工单'],
  hardware: ['Hardware', '硬件需求'],
  storage: ['Storage', '存储'],
  runtime: ['Runs for at most', '最长运行时间'],
  task: ['Task', '任务'],
  machine: ['Machine', '主机'],
  requester: ['Requester', '申请人'],
  assignee: ['Assignee', '处理人'],
  address: ['Address', '主机地址'],
  promised: ['Promised for', '承诺交付时间'],
  due: ['Deadline', '截止时间'],
  work: ['What to do', '处理步骤'],
  command: ['Command for the prepared machine', '在准备好的主机上执行的命令'],
  commandHelp: [
    'Paste it into a shell there. It contains a secret, so do not pass it on.',
    '请粘贴到该主机的 Shell 中执行。命令含有机密信息，请勿转发。',
  ],
});

const detailLabel = labels({
  image: ['Image', '镜像'],
  volumes: ['Volumes', '存储卷'],
  user_data: ['User data', '用户数据'],
  chip: ['Chip', '芯片'],
  follows_order: ['Follows the order', '前序工单'],
});

const eventLabel = labels({
  opened: ['Opened', '已创建'],
  approved: ['Approved', '已批准'],
  assigned: ['Assigned', '已指派'],
  unassigned: ['Unassigned', '已取消指派'],
  claimed: ['Work began', '开始处理'],
  checked: ['Ticked an item', '勾选检查项'],
  unchecked: ['Cleared an item', '取消勾选检查项'],
  extended: ['Deadline extended', '已延期'],
  commented: ['Commented', '发表评论'],
  attached: ['Attached a file', '添加附件'],
  detached: ['Removed a file', '删除附件'],
  reminded: ['Reminder', '已催办'],
  escalated: ['Escalated', '已升级'],
  started: ['The task started', '任务已启动'],
  delivered: ['Handed over', '已交付'],
  done: ['Done', '已完成'],
  rejected: ['Rejected', '已驳回'],
  overdue: ['Deadline passed', '已超时'],
  cancelled: ['Cancelled', '已取消'],
});

function Command({ id }: { id: string }): ReactNode {
  const query = api.useQuery(
    'get',
    '/v1/orders/{order}/command',
    { params: { path: { order: id } } },
    { gcTime: 0, staleTime: 'static' },
  );
  return (
    <Panel title={t.command} description={t.commandHelp}>
      <Loaded query={query}>{({ command }) => <CodeBlock text={command} />}</Loaded>
    </Panel>
  );
}

function Work({ order }: { order: Order }): ReactNode {
  const tick = useAction(
    (item: number, checked: boolean) => act(order, { action: checked ? 'check' : 'uncheck', item, revision: null }),
    null,
  );
  if (!order.instructions && order.checklist.length === 0) return null;
  return (
    <Panel title={t.work}>
      <div className="stack">
        <p className="plain-text">{translated(order.instructions)}</p>
        {order.checklist.map(({ text, checked_by: by }, index) => (
          <Checkbox
            key={index}
            checked={Boolean(by)}
            disabled={!order.actions.includes(by ? 'uncheck' : 'check')}
            onChange={(event) => tick.run(index + 1, event.target.checked)}
          >
            <span className="checklist-item">{translated(text)}</span> {by && <small className="muted">{by}</small>}
          </Checkbox>
        ))}
      </div>
    </Panel>
  );
}

function OrderPage({ order }: { order: Order }): ReactNode {
  const { can, canAnywhere } = useAccess();
  const { subject, project } = order;
  const linked = order.kind === 'task' && project && can('view', project);
  return (
    <Page
      title={kindLabel(order.kind)}
      badge={
        <>
          <OrderState order={order} />
          <Flags order={order} />
        </>
      }
      description={<code>{order.id}</code>}
      back={can('supply') || canAnywhere('machines') ? { to: '/supply/orders', label: t.back } : undefined}
      actions={<OrderActions order={order} />}
    >
      {order.reason && <Alert type="warning" showIcon title={<span className="plain-text">{order.reason}</span>} />}
      <div className="with-aside">
        <div className="stack">
          <Panel>
            <Facts
              items={[
                [common.pool, order.pool],
                [words.serverClass, order.class],
                [t.hardware, hardware(order)],
                [t.storage, order.need.storage_bytes > 0 && bytes(order.need.storage_bytes)],
                [t.runtime, order.max_runtime_s != null && duration(order.max_runtime_s * 1000)],
                ...Object.entries(order.details).map(([name, value]) => [detailLabel(name), value] as const),
                [
                  words.partner,
                  order.partner && (can('supply') ? <PartnerLink name={order.partner} /> : order.partner),
                ],
                [
                  order.kind === 'task' ? t.task : t.machine,
                  linked ? (
                    <Link className="mono" to={`/tasks/${subject}`}>
                      {subject}
                    </Link>
                  ) : (
                    <code>{subject}</code>
                  ),
                ],
                [t.requester, order.requester],
                [t.assignee, order.assignee],
                [t.address, order.address],
                [t.promised, order.promised_at && dateTime(order.promised_at)],
                [t.due, dateTime(order.due_at)],
              ]}
            />
          </Panel>
          <Work order={order} />
          {order.actions.includes('read_command') && <Command id={order.id} />}
          <Comments order={order} />
        </div>
        <div className="stack">
          <Attachments order={order} />
          {order.history.length > 0 && (
            <Panel title={words.history}>
              <Activity events={order.history.map((event) => ({ ...event, what: eventLabel(event.event) }))} />
            </Panel>
          )}
        </div>
      </div>
    </Page>
  );
}

export default function OrderRoute(): ReactNode {
  const { id = '' } = useParams();
  const query = api.useQuery(
    'get',
    '/v1/orders/{order}',
    { params: { path: { order: id } } },
    { refetchInterval: 2000 },
  );
  return <Loaded query={query}>{(order) => <OrderPage order={order} />}</Loaded>;
}
