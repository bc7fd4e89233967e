/** What the tables and dialogs of machines share: their size, price and state in words. */

import type { ReactNode } from 'react';
import type { Schema } from '@/api/client';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import type { Column } from '@/ui/DataTable';
import { enumeration } from '@/ui/enumeration';
import { bytes, dateTime, milli, money } from '@/ui/format';
import { NodeDetail } from '@/ui/NodeDetail';
import { did } from '@/ui/outcomes';

export type Machine = Schema['RentedMachine'];

export const GIB = 2 ** 30;

export const words = texts({
  machine: ['Machine', '主机'],
  place: ['Region and pool', '区域与资源池'],
  size: ['Size', '配置'],
  price: ['Price per hour', '每小时价格'],
  stop: ['Stop', '关机'],
  delete: ['Delete', '删除'],
  cores: ['Cores', '核数'],
  memory: ['Memory', '内存'],
  chips: ['Chips', '加速卡'],
  image: ['Boot image', '启动镜像'],
});

const t = texts({
  cores: [(count: string) => `${count} ${count === '1' ? 'core' : 'cores'}`, (count: string) => `${count} 核`],
  disk: [(size: string) => `${size} disk`, (size: string) => `${size} 磁盘`],
  stopped: [(price: string) => `${price} while stopped`, (price: string) => `关机时 ${price}`],
  changeFailed: ['The last change failed.', '上一次变更失败。'],
  notice: ['Notice from its provider:', '提供方通知：'],
  unreachable: [
    (time: string) => `Last known state: its region has not responded since ${time}.`,
    (time: string) => `此为最后已知状态：其所在区域自 ${time} 起无响应。`,
  ],
});

const states = enumeration<Machine['state']>({
  creating: ['Creating', '创建中', 'accent'],
  ready: ['Ready', '就绪', 'success'],
  stopped: ['Stopped', '已关机'],
  starting: ['Starting', '开机中', 'accent'],
  stopping: ['Stopping', '关机中', 'accent'],
  resizing: ['Resizing', '变更配置中', 'accent'],
  deleting: ['Deleting', '删除中', 'accent'],
  deleted: ['Deleted', '已删除'],
  failed: ['Failed', '故障', 'danger'],
  lost: ['Lost', '已丢失', 'danger'],
});

export function shortId(id: string): string {
  return id.slice(-8);
}

/** A guest's machine has no name, and one from an operation is named by its id. */
export function nameOf({ id, name }: Machine): string {
  return name && name !== id ? name : shortId(id);
}

export function sizeOf({ size, chip_model }: Machine): string {
  return [
    size.chip_milli > 0 && `${milli(size.chip_milli)} × ${chip_model ?? words.chips}`,
    t.cores(milli(size.cpu_milli)),
    bytes(size.memory_bytes),
    size.storage_bytes > 0 && t.disk(bytes(size.storage_bytes)),
  ]
    .filter(Boolean)
    .join(' · ');
}

export function priceOf({ price_hour_micro, stopped_hour_micro, currency }: Machine): ReactNode {
  return (
    <>
      <div>{money(price_hour_micro, currency)}</div>
      <small className="muted">{t.stopped(money(stopped_hour_micro, currency))}</small>
    </>
  );
}

function stateOf({ state, reason, last_change_failed, unreachable_since, notice }: Machine): ReactNode {
  return (
    <>
      {states.status(state)}
      <div className="muted">
        {unreachable_since && <div>{t.unreachable(dateTime(unreachable_since))}</div>}
        {last_change_failed && <div>{t.changeFailed}</div>}
        <NodeDetail>{reason}</NodeDetail>
        {notice && (
          <div>
            {t.notice} <NodeDetail>{notice}</NodeDetail>
          </div>
        )}
      </div>
    </>
  );
}

/** The columns of state, size and price. */
export function factColumns(): Column<Machine>[] {
  return [
    { title: common.state, wrap: true, cell: stateOf },
    { title: words.size, wrap: true, secondary: true, cell: sizeOf },
    { title: words.price, secondary: true, cell: priceOf },
  ];
}

/** The message after a change. */
export function machineState({ data }: { data?: Machine }): string {
  return data ? did.reach(nameOf(data), states.label(data.state)) : '';
}
