import type { ReactNode } from 'react';
import type { Schema } from '@/api/client';
import { labels, texts } from '@/i18n';
import { bytes, milli } from '@/ui/format';
import { Chip, Status, type Tone } from '@/ui/Status';

export type Order = Schema['OrderView'];

const t = texts({
  chips: [(count: string) => `${count} ${count === '1' ? 'chip' : 'chips'}`, (count: string) => `${count} 卡`],
  cores: [(count: string) => `${count} ${count === '1' ? 'core' : 'cores'}`, (count: string) => `${count} 核`],
  escalated: ['Escalated', '已升级'],
  late: ['Late', '已逾期'],
  scripted: ['Scripted', '脚本处理'],
});

export const KINDS = ['task', 'machine', 'tear_down'] as const;

export const kindLabel = labels({
  task: ['Run a task', '运行任务'],
  machine: ['Provide a machine', '交付主机'],
  tear_down: ['Tear down', '回收主机'],
});

export const stateLabel = labels({
  awaiting_approval: ['Awaiting approval', '待审批'],
  open: ['Open', '待认领'],
  assigned: ['Assigned', '已指派'],
  in_progress: ['In progress', '处理中'],
  running: ['Running', '运行中'],
  ready: ['Handed over', '已交付'],
  done: ['Done', '已完成'],
  rejected: ['Rejected', '已驳回'],
  overdue: ['Overdue', '已超时'],
  cancelled: ['Cancelled', '已取消'],
});

export const STATE_TONES: Record<Order['state'], Tone> = {
  awaiting_approval: 'warning',
  open: 'warning',
  assigned: 'warning',
  in_progress: 'accent',
  running: 'accent',
  ready: 'success',
  done: 'success',
  rejected: 'danger',
  overdue: 'danger',
  cancelled: 'neutral',
};

export function orderPath(order: Order): string {
  return `/supply/orders/${encodeURIComponent(order.id)}`;
}

export function OrderState({ order }: { order: Order }): ReactNode {
  return <Status tone={STATE_TONES[order.state]}>{stateLabel(order.state)}</Status>;
}

export function Flags({ order }: { order: Order }): ReactNode {
  const waits = !order.times.ready_at && !order.times.ended_at;
  return (
    <>
      {waits && (order.late || order.escalated) && <Status tone="danger">{order.late ? t.late : t.escalated}</Status>}
      {order.scripted && <Chip>{t.scripted}</Chip>}
    </>
  );
}

export function hardware({ need, servers }: Pick<Order, 'need' | 'servers'>): string {
  const parts = [
    need.chip_milli > 0 && t.chips(milli(need.chip_milli)),
    t.cores(milli(need.cpu_milli)),
    bytes(need.memory_bytes),
  ];
  const each = parts.filter(Boolean).join(' · ');
  return servers > 1 ? `${servers} × (${each})` : each;
}
