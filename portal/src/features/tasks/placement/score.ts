/** Splits scores into their terms. */

import type { Schema } from '@/api/client';

export type Weights = Partial<Record<string, number>>;

export interface Scored {
  score: number;
  terms: Schema['TermsView'];
}

export interface Part {
  term: string;
  value: number;
}

function terms(scored: Scored): Part[] {
  return Object.entries(scored.terms).flatMap(([term, value]) => (typeof value === 'number' ? [{ term, value }] : []));
}

/** A score is ten times the weighted mean of its terms. The credit term is a penalty on top of that mean. */
function weigh(scored: Scored, weights: Weights): Part[] {
  const whole = terms(scored).reduce((total, { term }) => total + (term === 'credit' ? 0 : (weights[term] ?? 0)), 0);
  return terms(scored).map(({ term, value }) => ({ term, value: (10 * value * (weights[term] ?? 0)) / (whole || 1) }));
}

export function sum(parts: Part[]): number {
  return parts.reduce((total, part) => total + part.value, 0);
}

/**
 * The parts of each score that are not 0. They add up to the score if `weighted`. Otherwise they are the plain terms,
 * because the policy has changed since the decision, and its weights are not stored.
 */
export function split(all: Scored[], weights: Weights | null | undefined): { parts: Part[][]; weighted: boolean } {
  const weighted = !!weights && all.every((scored) => Math.abs(sum(weigh(scored, weights)) - scored.score) <= 1);
  const parts = all.map((scored) => (weighted ? weigh(scored, weights) : terms(scored)));
  return { parts: parts.map((list) => list.filter(({ value }) => value >= 0.5)), weighted };
}
