/** View state that lives in the address, so that every view has a link. */

import { useLocation, useNavigate } from 'react-router';

export const PAGE_SIZES = [25, 50, 100, 200];

type Changes = Record<string, string | null | undefined>;

function withChanges(changes: Changes): string {
  // The router's copy lags behind when two changes follow each other closely.
  const params = new URLSearchParams(location.search);
  for (const [name, value] of Object.entries(changes)) {
    if (value) params.set(name, value);
    else params.delete(name);
  }
  return params.toString();
}

/** The query parameters, and a function that changes some. An empty value removes one. Lists return to page 1. */
export function useQueryParams(): [Partial<Record<string, string>>, (changes: Changes) => void] {
  const params = new URLSearchParams(useLocation().search);
  const navigate = useNavigate();
  const change = (changes: Changes): void => {
    const pages = [...params.keys()].filter((name) => name.endsWith('page')).map((name) => [name, null]);
    void navigate({ search: withChanges({ ...Object.fromEntries(pages), ...changes }) }, { replace: true });
  };
  return [Object.fromEntries(params), change];
}

export interface Paging {
  /** Spread this into the request's query. */
  query: { limit: number; page_token?: string };
  next: (token: string) => void;
  /** Goes back one page, or to the first if the address was opened directly. */
  previous: () => void;
  resize: (limit: number) => void;
}

/** Paging by the API's tokens. Give `prefix` if a page has several lists. */
export function usePaging(prefix = ''): Paging {
  const { search, state } = useLocation() as { search: string; state: Record<string, string[] | undefined> | null };
  const navigate = useNavigate();
  const name = `${prefix}page`;
  const params = new URLSearchParams(search);
  const token = params.get(name) ?? undefined;
  const earlier = state?.[name] ?? [];
  const go = (changes: Changes, trail: string[]): void =>
    void navigate({ search: withChanges(changes) }, { state: { ...state, [name]: trail } });
  return {
    query: { limit: PAGE_SIZES.find((size) => `${size}` === params.get('limit')) ?? 25, page_token: token },
    next: (next) => go({ [name]: next }, [...earlier, token ?? '']),
    previous: () => go({ [name]: earlier.at(-1) }, earlier.slice(0, -1)),
    resize: (limit) => go({ [name]: null, limit: `${limit}` }, []),
  };
}
