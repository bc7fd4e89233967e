/** Full-text search of the manual's sections. The browser builds the index from the pages that the node serves. */

import MiniSearch, { type SearchOptions } from 'minisearch';
import { queries } from '@/api/client';
import { INDEX, TRANSLATIONS } from '@/app/manual';
import { chapters, plain, sections, sourceOf } from './pages';

const HITS_MAX = 30;
const EXCERPT_LENGTH = 220;
/** How many characters of an excerpt come before the match. */
const EXCERPT_LEAD = 60;
/** Words that a question has, but that do not select a section. */
const STOP_WORDS = new Set('a an and are can do does for how i in is it my of on the to what why with'.split(' '));
/** These pages mention nearly every word, so the guides go first. */
const SECONDARY_PAGES = /^(docs\/internals\/|docs\/reference\/(cli|routes)\.md|CHANGELOG|BENCHMARKS|ARCHITECTURE)/;

interface Passage {
  id: number;
  /** With the section's anchor. */
  page: string;
  pageTitle: string;
  /** The page's title if this is its introduction. */
  heading: string;
  text: string;
}

export interface Hit extends Passage {
  /** Pieces of the text around the first match. Those at odd positions are matches. */
  excerpt: string[];
}

export type Index = MiniSearch<Passage>;

function words(text: string): string[] {
  return text.match(/\p{sc=Han}+|[\p{sc=Latin}\p{N}]+/gu) ?? [];
}

/** Splits text into terms. Chinese has no spaces, so each pair of adjacent characters is a term. */
function tokenize(text: string): string[] {
  return words(text).flatMap((word) => {
    if (word.length < 3 || !/^\p{sc=Han}/u.test(word)) return word;
    return Array.from({ length: word.length - 1 }, (_, start) => word.slice(start, start + 2));
  });
}

export async function buildIndex(): Promise<Index> {
  const listed = chapters(await queries.fetchQuery(sourceOf(INDEX))).flatMap(({ entries }) => entries);
  const pages = new Set([...listed, ...Object.values(TRANSLATIONS)].map(({ page }) => page.replace(/#.*/, '')));
  const index = new MiniSearch<Passage>({
    fields: ['pageTitle', 'heading', 'text'],
    storeFields: ['page', 'pageTitle', 'heading', 'text'],
    tokenize,
    processTerm: (term) => !STOP_WORDS.has(term.toLowerCase()) && term.toLowerCase(),
  });

  const add = async (page: string): Promise<void> => {
    const all = sections(await queries.fetchQuery(sourceOf(page)));
    for (const { title, depth, anchor, body } of all) {
      index.add({
        id: index.documentCount,
        page: depth === 1 ? page : `${page}#${anchor}`,
        pageTitle: all[0]?.title ?? page,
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
  const longestFirst = terms.toSorted((a, b) => b.length - a.length);
  const pattern = new RegExp(`(?<![a-z])(${longestFirst.join('|')})(?![a-z])`, 'i');
  const start = Math.max(0, text.search(pattern) - EXCERPT_LEAD);
  const end = start + EXCERPT_LENGTH;

  let shown = text.slice(start, end);
  if (start > 0) shown = `… ${shown.replace(/^[!-~]{0,20} /, '')}`;
  if (end < text.length) shown = `${shown.replace(/ [!-~]{0,20}$/, '')} …`;
  return shown.split(pattern);
}

/** The sections that have all words of the query. If there is none, those that have some of them or similar ones. */
export function search(index: Index, query: string): Hit[] {
  const options: SearchOptions = {
    boost: { heading: 4, pageTitle: 2 },
    boostDocument: (_id, _term, passage) => (SECONDARY_PAGES.test(`${passage?.page}`) ? 0.4 : 1),
    prefix: (term, position, terms) => term.length > 3 || position === terms.length - 1,
  };
  let results = index.search(query, { ...options, combineWith: 'AND' });
  if (results.length === 0) results = index.search(query, { ...options, fuzzy: (term) => term.length > 4 && 0.2 });

  // A Chinese phrase is marked as a whole, where its pairs of characters would leave gaps.
  const phrases = words(query).filter((word) => /^\p{sc=Han}/u.test(word));
  return results.slice(0, HITS_MAX).map(({ id, page, pageTitle, heading, text, terms }) => {
    return { id, page, pageTitle, heading, text, excerpt: excerpt(text, [...terms, ...phrases]) };
  });
}
