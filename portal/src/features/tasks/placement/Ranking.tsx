/** The regions that could take a task, best first, each with its score by term. */

import type { ReactNode } from 'react';
import type { Schema } from '@/api/client';
import { texts } from '@/i18n';
import { money, number } from '@/ui/format';
import { Reason, Status, type Tone } from '@/ui/Status';
import { PoolLink } from '../task';
import './placement.css';
import { split, sum, type Scored, type Weights } from './score';
import { answerLabel, termLabel } from './texts';

const t = texts({
  perHour: [(price: string) => `${price} / h`, (price: string) => `${price} / 小时`],
  score: ['Score', '得分'],
  weighted: [
    'The lowest score wins. Each bar shows the points that each term adds.',
    '得分越低越优。条形图显示各项因素计入的分值。',
  ],
  plain: [
    'The lowest score wins. The bars show each term before weighting, from 0 to 1,000, because the weights of this decision are not known.',
    '得分越低越优。该次决策所用的权重未知，条形图显示的是各项因素加权前的取值（0 至 1,000）。',
  ],
  unscored: [
    'Ranked without the external scorer, which did not respond in time.',
    '外部评分服务未及时响应，排名未计入该项。',
  ],
});

const TONES: Partial<Record<string, Tone>> = {
  chosen: 'success',
  offered: 'accent',
  declined: 'danger',
  timed_out: 'warning',
};

export interface Candidate extends Scored {
  region: string;
  pool: string;
  class: string;
  answer: string;
  price_hour_micro: number;
  currency: string;
  reason?: Schema['ReasonView'] | null;
  /** Further facts, in words. */
  notes: (string | false)[];
}

export function Ranking({ candidates, weights }: { candidates: Candidate[]; weights?: Weights | null }): ReactNode {
  if (candidates.length === 0) return null;
  const { parts, weighted } = split(candidates, weights);
  const longest = Math.max(1, ...parts.map(sum));
  return (
    <div className="ranking">
      <ol>
        {candidates.map((candidate, index) => (
          <li key={index} className={candidate.answer === 'chosen' ? 'chosen' : undefined}>
            <div className="ranking-offer">
              <div className="row">
                <strong>{candidate.region}</strong>
                <Status tone={TONES[candidate.answer] ?? 'neutral'}>{answerLabel(candidate.answer)}</Status>
                <span className="spacer" />
                <strong>{t.perHour(money(candidate.price_hour_micro, candidate.currency))}</strong>
              </div>
              <small className="muted">
                <PoolLink region={candidate.region} pool={candidate.pool} /> ·{' '}
                {[candidate.class, ...candidate.notes].filter(Boolean).join(' · ')}
              </small>
              {candidate.reason && <Reason {...candidate.reason} />}
            </div>
            <div className="ranking-score">
              <div className="score-bar" aria-hidden>
                {parts[index]?.map(({ term, value }) => (
                  <span
                    key={term}
                    data-term={term}
                    title={termLabel(term)}
                    style={{ width: `${(100 * value) / longest}%` }}
                  />
                ))}
              </div>
              <strong>
                <small className="muted">{t.score}</small> {number(candidate.score)}
              </strong>
              <ul>
                {parts[index]?.map(({ term, value }) => (
                  <li key={term} data-term={term}>
                    {termLabel(term)} <b>{number(value, 0)}</b>
                  </li>
                ))}
              </ul>
            </div>
          </li>
        ))}
      </ol>
      <small className="muted">
        {weighted ? t.weighted : t.plain} {candidates.some(({ terms }) => terms.external_missing) && t.unscored}
      </small>
    </div>
  );
}
