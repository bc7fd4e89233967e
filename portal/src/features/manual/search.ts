/** Full-text search of the manual's sections. The browser builds the index from the pages that the node serves. */

import MiniSearch, { type SearchOptions } from 'minisearch';
import { queries } from '@/api/client';
import { INDEX, TRANSLATIONS } from '@/app/manual';
import { chapters, plain, sections, sourceOf } from './pages';
import { concepts, stem, termOf, tokenize, words, type Concept } from './terms';

const HITS_MAX = 30;
/** How many pages show their best section before any page shows a second one. */
const PAGES_FIRST = 5;
const EXCERPT_LENGTH = 220;
/** How many characters of an excerpt come before the match. */
const EXCERPT_LEAD = 60;
/** A synonym counts for less than the word that was typed. */
const SYNONYM_WEIGHT = 0.7;
/** Guides have the weight 1, and so go first. The first matching pattern counts. */
const PAGE_WEIGHTS: [RegExp, number][] = [
  [/^(docs\/internals\/|docs\/reference\/(cli|routes)\.md|CHANGELOG|BENCHMARKS|ARCHITECTURE)/, 0.3],
  [/^(docs\/reference|examples|sdk)\//, 0.6],
  [/^docs\/platforms\//, 0.8],
];

interface Passage {
  id: number;
  /** With the section's anchor. */
  page: string;
  pageTitle: string;
  /** What the manual's index says about the page. Only the introduction has it. */
  summary?: string;
  /** The page's title if this is its introduction. */
  heading: string;
  text: string;
}

export interface Hit extends Passage {
  /** Pieces of the text around the first match. Those at odd positions are matches. */
  excerpt: string[];
}

export type Index = MiniSearch<Passage>;

export async function buildIndex(): Promise<Index> {
  const listed = chapters(await queries.fetchQuery(sourceOf(INDEX))).flatMap(({ entries }) => entries);
  const pages = new Set([...listed, ...Object.values(TRANSLATIONS)].map(({ page }) => page.replace(/#.*/, '')));
  const index = new MiniSearch<Passage>({
    fields: ['pageTitle', 'summary', 'heading', 'text'],
    storeFields: ['page', 'pageTitle', 'heading', 'text'],
    tokenize,
    processTerm: termOf,
  });

  const add = async (page: string): Promise<void> => {
    const all = sections(await queries.fetchQuery(sourceOf(page)));
    for (const { title, depth, anchor, body } of all) {
      index.add({
        id: index.documentCount,
        page: depth === 1 ? page : `${page}#${anchor}`,
        pageTitle: all[0]?.title ?? page,
        summary: depth === 1 ? listed.find((entry) => entry.page === page)?.summary : undefined,
        heading: title,
        text: plain(body),
      });
    }
  };
  await Promise.all([...pages].filter((page) => page.endsWith('.md')).map(add));
  return index;
}

/** `terms` consist of letters and digits, so they have no characters that are special in a pattern. */
function excerpt(text: string, terms: string[]): string[] {
  const inflected = words(text).filter((word) => terms.includes(stem(word)));
  const longestFirst = [...new Set([...terms, ...inflected])].toSorted((a, b) => b.length - a.length);
  const pattern = new RegExp(`(?<![a-z])(${longestFirst.join('|')})(?![a-z])`, 'i');
  const start = Math.max(0, text.search(pattern) - EXCERPT_LEAD);
  const end = start + EXCERPT_LENGTH;

  let shown = text.slice(start, end);
  if (start > 0) shown = `… ${shown.replace(/^[!-~]{0,20} /, '')}`;
  if (end < text.length) shown = `${shown.replace(/ [!-~]{0,20}$/, '')} …`;
  return shown.split(pattern);
}

interface Match {
  passage: Passage;
  score: number;
  /** The terms of the index that matched. */
  terms: string[];
}

/** The sections that mention a concept, each with its best wording. A word that no section has may be misspelt. */
function mentions(index: Index, { typed, synonyms }: Concept, isLast: boolean): Match[] {
  const best = new Map<number, Match>();
  const find = (wording: string[], weight: number, options: SearchOptions): void => {
    const results = index.search(
      { queries: wording, combineWith: 'AND' },
      { boost: { heading: 3, summary: 3, pageTitle: 2 }, processTerm: (term) => term, ...options },
    );
    for (const { id, page, pageTitle, heading, text, terms, score } of results) {
      // MiniSearch multiplies a score by the number of terms.
      const weighted = (score * weight) / wording.length ** 2;
      if (weighted <= (best.get(id)?.score ?? 0)) continue;
      best.set(id, { passage: { id, page, pageTitle, heading, text }, score: weighted, terms });
    }
  };

  find(typed, 1, { prefix: (term) => term.length > 3 || isLast });
  for (const synonym of synonyms) find(synonym, SYNONYM_WEIGHT, {});
  if (best.size === 0) find(typed, 1, { fuzzy: (term) => term.length > 4 && 0.25 });
  return [...best.values()];
}

function fileOf({ page }: Passage): string {
  return page.replace(/#.*/, '');
}

/** The matching sections, best first. A section gains if it has more of the concepts, and if its page has them. */
function rank(index: Index, asked: Concept[]): Match[] {
  const bySection = new Map<number, { passage: Passage; matches: Match[] }>();
  const byPage = new Map<string, number[]>();
  for (const [position, concept] of asked.entries()) {
    for (const match of mentions(index, concept, position === asked.length - 1)) {
      const section = bySection.get(match.passage.id) ?? { passage: match.passage, matches: [] };
      section.matches.push(match);
      bySection.set(match.passage.id, section);

      const best = byPage.get(fileOf(match.passage)) ?? asked.map(() => 0);
      best[position] = Math.max(best[position] ?? 0, match.score);
      byPage.set(fileOf(match.passage), best);
    }
  }

  // Square roots favour an even match of all concepts over a strong match of one.
  const combine = (scores: number[]): number => scores.reduce((sum, score) => sum + Math.sqrt(score), 0) ** 2;
  const ranked = [...bySection.values()].map(({ passage, matches }) => {
    const weight = PAGE_WEIGHTS.find(([pattern]) => pattern.test(passage.page))?.[1] ?? 1;
    const score = combine(matches.map((match) => match.score)) + combine(byPage.get(fileOf(passage)) ?? []);
    return { passage, score: score * weight, terms: matches.flatMap(({ terms }) => terms) };
  });
  return ranked.sort((a, b) => b.score - a.score);
}

/** Whether the query is the code or the command that a section of the reference describes. */
function isNamed({ page, heading }: Passage, query: string): boolean {
  return /^docs\/reference\/(reasons|problems|cli)\.md#/.test(page) && heading === query.trim();
}

/** A section that the query names comes first, then each page's best section, and then the other sections. */
export function search(index: Index, query: string): Hit[] {
  const ranked = rank(index, concepts(query));
  const named = ranked.filter(({ passage }) => isNamed(passage, query));
  const bestOfPage = new Map<string, Match>();
  for (const match of ranked) {
    if (!bestOfPage.has(fileOf(match.passage))) bestOfPage.set(fileOf(match.passage), match);
  }
  const ordered = new Set([...named, ...[...bestOfPage.values()].slice(0, PAGES_FIRST), ...ranked]);

  // A Chinese phrase is marked as a whole, where its pairs of characters would leave gaps.
  const phrases = words(query).filter((word) => /^\p{sc=Han}/u.test(word));
  return [...ordered].slice(0, HITS_MAX).map(({ passage, terms }) => {
    return { ...passage, excerpt: excerpt(passage.text, [...terms, ...phrases]) };
  });
}
