/** The actions that the node offers on an order. */

import { Button, Form, Input } from 'antd';
import type { ReactNode } from 'react';
import { body, http, type Schema } from '@/api/client';
import { texts } from '@/i18n';
import { useAction } from '@/ui/actions';
import { CodeBlock } from '@/ui/Copy';
import { DialogButton } from '@/ui/Dialog';
import { required } from '@/ui/forms';
import { NumberField } from '@/ui/NumberField';
import { reached, type Stateful } from '@/ui/outcomes';
import { Facts } from '@/ui/Page';
import { ReasonField, words } from '../shared';
import { stateLabel, type Order } from './labels';

const t = texts({
  claim: ['Start work', '开始处理'],
  complete: ['Mark as done', '标记完成'],
  assign: ['Assign', '指派'],
  assignee: ['User name', '用户名'],
  unassign: ['Unassign', '取消指派'],
  extend: ['Extend', '延期'],
  extendTitle: ['Extend the deadline', '延长截止时间'],
  due: ['New deadline', '新的截止时间'],
  rejectTitle: ['Reject this order?', '驳回该工单？'],
  cancel: ['Cancel order', '取消工单'],
  cancelTitle: ['Cancel this order?', '取消该工单？'],
  endHelp: [
    'A task is then placed elsewhere, and a request for a machine fails. This cannot be undone.',
    '任务将被调度到别处，主机申请将失败。此操作无法撤销。',
  ],
  deliver: ['Enter access details', '填写登录信息'],
  deliverHelp: [
    'They are stored encrypted. Only the requester can read them afterwards.',
    '登录信息加密保存，之后只有申请人可以查看。',
  ],
  handOver: ['Hand over', '交付'],
  host: ['Host', '主机地址'],
  port: ['Port', '端口'],
  user: ['Account', '账号'],
  password: ['Password', '密码'],
  key: ['Private key', '私钥'],
  notes: ['Notes', '备注'],
  access: ['Access details', '登录信息'],
  accessHelp: [
    'They include secrets. Make sure that nobody can see your screen.',
    '其中包含机密信息，请确认周围无人查看屏幕。',
  ],
  show: ['Show', '显示'],
  delivered: ['The access details are saved', '登录信息已保存'],
  extended: ['The due date is changed', '期限已修改'],
  assigned: ['The order is assigned', '工单已指派'],
  order: ['Work order', '工单'],
});

type Request = Schema['OrderActionRequest'];
type Access = Schema['MachineAccess'];

/** Fails with a conflict if someone else has changed the order since it was read. */
export function act(order: Order, request: Request): Promise<Stateful> {
  return http.POST('/v1/orders/{order}/actions', {
    params: { path: { order: order.id } },
    body: { revision: order.revision, ...request },
  });
}

function Deliver({ order }: { order: Order }): ReactNode {
  const deliver = ({ password, private_key, notes, ...access }: Access): Promise<unknown> =>
    http.PUT('/v1/orders/{order}/access', {
      params: { path: { order: order.id } },
      body: { ...access, password: password || null, private_key: private_key || null, notes: notes || null },
    });
  return (
    <DialogButton
      label={t.deliver}
      button={{ type: order.state === 'ready' ? 'default' : 'primary' }}
      title={t.deliver}
      description={t.deliverHelp}
      confirm={t.handOver}
      done={t.delivered}
      onSubmit={deliver}
    >
      <div className="fields">
        <Form.Item name="host" label={t.host} rules={required()}>
          <Input />
        </Form.Item>
        <NumberField name="port" label={t.port} min={1} max={65535} placeholder="22" decimals={0} />
        <Form.Item name="user" label={t.user} rules={required()}>
          <Input autoComplete="off" />
        </Form.Item>
        <Form.Item name="password" label={t.password}>
          <Input type="password" autoComplete="new-password" />
        </Form.Item>
      </div>
      <Form.Item name="private_key" label={t.key}>
        <Input.TextArea rows={3} spellCheck={false} />
      </Form.Item>
      <Form.Item name="notes" label={t.notes}>
        <Input.TextArea rows={2} />
      </Form.Item>
    </DialogButton>
  );
}

function accessDetails({ host, port, user, password, private_key: key, notes }: Access): ReactNode {
  return (
    <div className="stack dialog">
      <Facts
        items={[
          [t.host, host],
          [t.port, port],
          [t.user, user],
        ]}
      />
      {(
        [
          [t.password, password],
          [t.key, key],
          [t.notes, notes],
        ] as const
      ).map(
        ([label, text]) =>
          text && (
            <div key={label}>
              <small className="muted">{label}</small>
              <CodeBlock text={text} />
            </div>
          ),
      )}
    </div>
  );
}

export function OrderActions({ order }: { order: Order }): ReactNode {
  const may = (action: Request['action']): boolean => order.actions.includes(action);
  const orderState = reached(t.order, stateLabel);
  const simple = useAction((action: Request['action']) => act(order, { action }), orderState);
  const button = (action: Request['action'], label: string, primary = true): ReactNode =>
    may(action) && (
      <Button type={primary ? 'primary' : 'default'} disabled={simple.pending} onClick={() => simple.run(action)}>
        {label}
      </Button>
    );
  const ending = (action: Request['action'], label: string, title: string): ReactNode =>
    may(action) && (
      <DialogButton
        danger
        label={label}
        title={title}
        description={t.endHelp}
        done={orderState}
        onSubmit={({ reason }: Partial<Request>) => act(order, { action, reason })}
      >
        <ReasonField />
      </DialogButton>
    );
  const extend = ({ due_at, reason }: { due_at: string; reason: string }): Promise<unknown> =>
    act(order, { action: 'extend', reason, due_at: new Date(due_at).toISOString() });
  const readAccess = (): Promise<Access> =>
    body(http.GET('/v1/orders/{order}/access', { params: { path: { order: order.id } } }));

  return (
    <>
      {ending('cancel', t.cancel, t.cancelTitle)}
      {ending('reject', words.reject, t.rejectTitle)}
      {may('extend') && (
        <DialogButton label={t.extend} title={t.extendTitle} done={t.extended} onSubmit={extend}>
          <Form.Item name="due_at" label={t.due} rules={required()}>
            <Input type="datetime-local" />
          </Form.Item>
          <ReasonField />
        </DialogButton>
      )}
      {may('assign') && (
        <DialogButton
          label={t.assign}
          title={t.assign}
          done={t.assigned}
          onSubmit={({ assignee }: Partial<Request>) => act(order, { action: 'assign', assignee: assignee?.trim() })}
        >
          <Form.Item name="assignee" label={t.assignee} rules={required()}>
            <Input />
          </Form.Item>
        </DialogButton>
      )}
      {button('unassign', t.unassign, false)}
      {button('approve', words.approve)}
      {button('claim', t.claim)}
      {button('complete', t.complete)}
      {may('deliver') && <Deliver order={order} />}
      {may('read_access') && (
        <DialogButton
          label={t.access}
          button={{ type: 'primary' }}
          title={t.access}
          description={t.accessHelp}
          confirm={t.show}
          onSubmit={readAccess}
          result={accessDetails}
        />
      )}
    </>
  );
}
