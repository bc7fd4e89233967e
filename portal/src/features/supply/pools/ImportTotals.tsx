import type { ReactNode } from 'react';
import type { Schema } from '@/api/client';
import { exact } from '@/features/billing/currency';
import { useNames } from '@/features/resources/codes';
import { words } from '@/features/resources/usage';
import { texts } from '@/i18n';
import { bytes, decimalBytes, milli, number } from '@/ui/format';
import { Facts, Panel } from '@/ui/Page';

const t = texts({
  title: ['Totals', '合计'],
  about: ['Compare them with what you own before you import.', '导入前请与实际拥有的资源核对。'],
  hour: ['All servers, per hour', '全部服务器每小时'],
  each: [(price: string) => `${price} per chip-hour`, (price: string) => `每卡时 ${price}`],
  free: ['no price, or 0', '未定价或为 0'],
});

export function ImportTotals({ totals }: { totals: Schema['ImportTotals'] }): ReactNode {
  const chipName = useNames('chips');
  const chips = totals.chips.map(({ model, chip_milli, chip_hour_micro: micro, currency }) => (
    <div key={`${model} ${micro} ${currency}`}>
      {milli(chip_milli)} × {chipName(model)} · {micro ? t.each(exact(micro, currency)) : t.free}
    </div>
  ));
  const hour = Object.entries(totals.hour_micro).map(([currency, micro]) => exact(micro, currency));
  return (
    <Panel title={t.title} description={t.about}>
      <Facts
        items={[
          [words.servers, number(totals.servers)],
          [words.cpu_milli, milli(totals.cpu_milli)],
          [words.memory_bytes, bytes(totals.memory_bytes)],
          [words.storage_bytes, totals.storage_bytes > 0 && decimalBytes(totals.storage_bytes)],
          [t.hour, hour.join(' + ') || t.free],
          [words.chip_milli, chips.length > 0 && chips, 'line'],
        ]}
      />
    </Panel>
  );
}
