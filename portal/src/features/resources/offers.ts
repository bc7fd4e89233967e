/** The federation's price list, derived from its pools. */

import { texts } from '@/i18n';
import { duration, money } from '@/ui/format';
import { unitPrice } from './prices';
import { acceptsWork, type Pool } from './usage';

const t = texts({
  now: ['Now', '立即'],
  queued: ['When one is free', '需排队'],
  closed: ['Unavailable', '暂不可用'],
  after: [(time: string) => `In ${time}`, (time: string) => `${time}后`],
});

/** The pools that sell one chip model in one currency with the same lead time. */
export interface Offer {
  key: string;
  /** Empty for servers without chips, which are counted and priced by the core. */
  model: string;
  currency: string;
  isOpen: boolean;
  readyInS: number;
  regions: string[];
  freeMilli: number;
  /** Of each server class, by the hour. */
  prices: number[];
  /** The same, with the cores, memory and storage that a task gets with one chip. */
  fullPrices: number[];
}

/** Open offers come first, then by model and lead time. */
export function offersOf(pools: Pool[]): Offer[] {
  const offers = new Map<string, Offer>();
  // A pool without a price is on offer only in its own region, where it is not cordoned.
  const priced = pools.filter(({ unpriced, cordoned }) => !(unpriced && cordoned));
  for (const pool of priced) {
    for (const serverClass of pool.classes) {
      const { chip_model, free, per_server: server } = serverClass;
      const terms = {
        model: (server.chip_milli > 0 && chip_model) || '',
        currency: pool.currency,
        isOpen: acceptsWork(pool),
        readyInS: pool.ready_in_s ?? 0,
      };
      const key = JSON.stringify(terms);
      const offer: Offer = offers.get(key) ?? { key, ...terms, regions: [], freeMilli: 0, prices: [], fullPrices: [] };
      offers.set(key, offer);
      if (!offer.regions.includes(pool.region)) offer.regions.push(pool.region);
      if (offer.isOpen) offer.freeMilli += offer.model ? free.chip_milli : free.cpu_milli;
      offer.prices.push(unitPrice(pool, serverClass));
      const fullPrice = pool.default_hour_micro?.[serverClass.name];
      if (fullPrice !== undefined) offer.fullPrices.push(fullPrice);
    }
  }
  return [...offers.values()].sort(
    (a, b) =>
      Number(b.isOpen) - Number(a.isOpen) ||
      Number(!a.model) - Number(!b.model) ||
      a.model.localeCompare(b.model) ||
      a.readyInS - b.readyInS,
  );
}

export function priceRange(prices: number[], currency: string): string {
  const [low, high] = [Math.min(...prices), Math.max(...prices)];
  return `${low < high ? `${money(low, null)} – ` : ''}${money(high, currency)}`;
}

export function startOf({ isOpen, freeMilli, readyInS }: Offer): string {
  if (!isOpen) return t.closed;
  if (freeMilli < 1000) return t.queued;
  return readyInS > 0 ? t.after(duration(readyInS * 1000)) : t.now;
}
