/** Loads the manual's pages, and reads their structure. A page is named by its path in the repository. */

import { queryOptions, type UseQueryOptions } from '@tanstack/react-query';
import { Lexer, type MarkedToken } from 'marked';
import { ApiError } from '@/api/error';
import { INDEX } from '@/app/manual';

async function read(page: string): Promise<string> {
  const response = await fetch(`/manual/${page}`).catch(() => undefined);
  if (response?.ok) return response.text();
  throw new ApiError(response?.status ?? 0, response?.status === 404 ? { code: 'not_found' } : {});
}

/** The query for a page's source, which changes only with the node's release. */
export function sourceOf(page: string): UseQueryOptions<string, Error, string, string[]> {
  return queryOptions({ queryKey: ['manual', page], queryFn: () => read(page), staleTime: Infinity });
}

export function isChinese(page: string): boolean {
  return page.endsWith('.zh.md');
}

/** A heading's anchor, as GitHub makes it. */
export function anchor(heading: string): string {
  const text = heading.replace(/\]\([^)]*\)/g, '').toLowerCase();
  return text.replace(/[^\p{L}\p{N} _-]/gu, '').replaceAll(' ', '-');
}

/** Markdown without its most common markup, on one line. */
export function plain(markdown: string): string {
  return markdown
    .replace(/\[([^\]]*)\]\([^)]*\)/g, '$1')
    .replace(/<!--[^]*?-->|^ *```.*|^\|[-|: ]+$|\*\*|`/gm, '')
    .replace(/[\s|]+/g, ' ')
    .trim();
}

export interface Section {
  title: string;
  /** 1 for the page's title, 2 for a `##` heading, and so on. */
  depth: number;
  anchor: string;
  /** The Markdown up to the next heading of any depth. */
  body: string;
}

export function sections(source: string): Section[] {
  const found: Section[] = [];
  for (const token of new Lexer().blockTokens(source) as MarkedToken[]) {
    const last = found.at(-1);
    if (token.type === 'heading') {
      found.push({ title: plain(token.text), depth: token.depth, anchor: anchor(token.text), body: '' });
    } else if (last) {
      last.body += token.raw;
    }
  }
  return found;
}

export interface Chapter {
  title: string;
  /** A `page` may end in an anchor. The `summary` is the text after the link. */
  entries: { title: string; page: string; summary: string }[];
}

/** Reads the index: each `##` heading is a chapter, and each list item that begins with a link is one of its pages. */
export function chapters(index: string): Chapter[] {
  const all = sections(index).map(({ title, body }) => {
    const links = [...body.matchAll(/^- \[([^\]]+)\]\(([^):]+\.(?:md|toml)(?:#[^)]*)?)\):?(.*)/gm)];
    const entries = links.map(([, text = '', href = '', summary = '']) => {
      const { pathname, hash } = new URL(href, `${location.origin}/${INDEX}`);
      return { title: plain(text), page: pathname.slice(1) + hash, summary: plain(summary) };
    });
    return { title, entries: entries.filter(({ page }) => !isChinese(page)) };
  });
  return all.filter(({ entries }) => entries.length > 0);
}
