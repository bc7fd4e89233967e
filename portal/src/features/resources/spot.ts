/** Spot terms in words. */

import type { Schema } from '@/api/client';
import { texts } from '@/i18n';
import { duration } from '@/ui/format';

const t = texts({
  terms: [
    (percent: number, notice: string) => `${percent} % off, ${notice} notice`,
    (percent: number, notice: string) => `优惠 ${percent}%，收回前 ${notice}通知`,
  ],
  minimum: [(time: string) => `, runs at least ${time}`, (time: string) => `，至少运行 ${time}`],
});

export function spotTerms(terms: Schema['SpotView']): string {
  const minimum = terms.min_runtime_ms > 0 ? t.minimum(duration(terms.min_runtime_ms)) : '';
  return t.terms(terms.discount_permille / 10, duration(terms.notice_ms)) + minimum;
}
