/** What a run buys: its chips, cores, memory and storage, its time limit and its price. */

import type { ReactNode } from 'react';
import type { Schema } from '@/api/client';
import { useNames } from '@/features/resources/codes';
import { spotTerms } from '@/features/resources/spot';
import { words } from '@/features/resources/usage';
import { texts } from '@/i18n';
import { bytes, duration, milli, money } from '@/ui/format';
import { Facts } from '@/ui/Page';

const t = texts({
  each: [(count: number) => `${count}, each with:`, (count: number) => `${count} 台，每台配置如下`],
  automatic: ['automatic', '自动'],
  devices: ['Devices', '设备'],
  declared: ['None: the chips are only declared', '无：芯片仅为声明'],
  limit: ['Time limit', '运行时限'],
  price: ['Price', '单价'],
  spot: ['Spot capacity', '抢占式算力'],
  preemptions: ['Preemptions', '被抢占次数'],
  perHour: [(price: string) => `${price} / h`, (price: string) => `${price} / 小时`],
});

export function Purchase({ purchase }: { purchase: Schema['PurchaseView'] }): ReactNode {
  const chipName = useNames('chips');
  const { chip_milli, chip_model, ranks, defaults, price } = purchase;
  const amount = (name: string, text: string): ReactNode => (
    <>
      {text} {defaults.includes(name) && <small className="muted">{t.automatic}</small>}
    </>
  );
  return (
    <Facts
      items={[
        [words.servers, ranks > 1 && t.each(ranks)],
        [words.chip_milli, chip_milli > 0 && `${milli(chip_milli)}${chip_model ? ` × ${chipName(chip_model)}` : ''}`],
        [t.devices, purchase.declared_chips && t.declared],
        [words.cpu_milli, amount('cpu', milli(purchase.cpu_milli))],
        [words.memory_bytes, amount('memory', bytes(purchase.memory_bytes))],
        [words.storage_bytes, amount('storage', bytes(purchase.storage_bytes))],
        [t.limit, duration(purchase.max_runtime_s * 1000)],
        [t.price, price && t.perHour(money(price.hour_micro, price.currency))],
        [t.spot, purchase.spot && spotTerms(purchase.spot)],
        [t.preemptions, purchase.preemptions ? `${purchase.preemptions}` : null],
      ]}
    />
  );
}
