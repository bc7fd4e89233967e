/** What each chip model costs, how many are free, and when a run could start. */

import { Button } from 'antd';
import type { ReactNode } from 'react';
import { useNavigate } from 'react-router';
import { usePools } from '@/api/lists';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { Rows } from '@/ui/DataTable';
import { decimalBytes, bytes, milli, MISSING } from '@/ui/format';
import { Status, type Tone } from '@/ui/Status';
import { useNames, useTable } from './codes';
import { offersOf, priceRange, startOf, type Offer } from './offers';
import { words } from './usage';

const t = texts({
  title: ['Prices', '价格'],
  cores: ['Cores only', '仅 CPU'],
  memory: ['Chip memory', '显存'],
  free: ['Free', '空闲'],
  start: ['Start', '启动时间'],
  price: ['Price per hour', '每小时价格'],
  perCore: ['for each core', '每核'],
  full: [(price: string) => `${price} with cores and memory`, (price: string) => `含 CPU 和内存 ${price}`],
  run: ['Run', '运行'],
});

function toneOf({ isOpen, freeMilli, readyInS }: Offer): Tone {
  if (!isOpen) return 'danger';
  return freeMilli < 1000 || readyInS > 0 ? 'warning' : 'success';
}

export function PriceList({ offers, empty }: { offers: Offer[]; empty: ReactNode }): ReactNode {
  const { canAnywhere } = useAccess();
  const navigate = useNavigate();
  const [chips, chipName, all] = [useTable('chips').data, useNames('chips'), offersOf(usePools().data ?? [])];
  const name = ({ model }: Offer): string => (model ? chipName(model) : t.cores);
  const memory = ({ model }: Offer): string => {
    const size = chips?.find(({ code }) => code === model)?.memory_bytes;
    return size && size % 1e9 === 0 ? decimalBytes(size) : bytes(size);
  };
  const start = (offer: Offer): ReactNode => <Status tone={toneOf(offer)}>{startOf(offer)}</Status>;
  const run = ({ model, regions }: Offer): void => {
    // Naming regions limits where a lost run can continue, so they are named only to rule out other terms.
    const sellers = all.filter((other) => other.isOpen && other.model === model).flatMap((other) => other.regions);
    const only = sellers.some((region) => !regions.includes(region)) ? regions.join() : '';
    void navigate(`/tasks/new?${new URLSearchParams({ chip: model, regions: only })}`);
  };
  return (
    <Rows
      label={t.title}
      rows={offers}
      rowKey={({ key }) => key}
      empty={empty}
      columns={[
        {
          title: words.chip_milli,
          cell: (offer) => (
            <span className="two-lines offer-text">
              <strong>{name(offer)}</strong>
              <small className="muted">{offer.regions.join(', ')}</small>
              <span className="offer-start">{start(offer)}</span>
              {offer.isOpen && <small className="muted phone-only">{`${t.free} ${milli(offer.freeMilli)}`}</small>}
            </span>
          ),
        },
        { title: t.memory, align: 'right', secondary: true, cell: memory },
        {
          title: t.free,
          align: 'right',
          secondary: true,
          cell: (offer) => (offer.isOpen ? milli(offer.freeMilli) : MISSING),
        },
        { title: t.start, secondary: true, cell: start },
        {
          title: t.price,
          cell: ({ model, prices, fullPrices, currency }) => {
            const [price, full] = [priceRange(prices, currency), priceRange(fullPrices, currency)];
            return (
              <span className="two-lines offer-text">
                <strong>{price}</strong>
                <small className="muted">{model ? full !== price && t.full(full) : t.perCore}</small>
              </span>
            );
          },
        },
        canAnywhere('submit') && {
          title: common.actions,
          align: 'right',
          cell: (offer) => (
            <Button
              size="small"
              disabled={!offer.isOpen}
              aria-label={`${t.run} ${name(offer)}`}
              onClick={() => run(offer)}
            >
              {t.run}
            </Button>
          ),
        },
      ]}
    />
  );
}
