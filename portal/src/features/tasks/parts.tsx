/**
 * Builds and replicas, which Causeway makes as parts of a user's work. A submitter's lists hide them until asked. The
 * API has no filter for them, so they are removed from its pages here.
 */

import { Button } from 'antd';
import type { ReactNode } from 'react';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { useQueryParams, type Paging } from '@/ui/url';
import './list/list.css';

const t = texts({ show: ['Show them', '显示'], hide: ['Hide them', '隐藏'] });

/** Bounds the requests for one page of a list that is mostly hidden. */
const REQUESTS_MAX = 4;

/** Whether the node gave this name to the build of an environment, or to the dataset that it wrote. */
export function isBuildName(name: string): boolean {
  return /^env-[0-9a-f]{20}(-[0-9a-f]{4})?$/.test(name);
}

export function useHidesParts(): boolean {
  const { isStaff } = useAccess();
  const [{ parts }] = useQueryParams();
  return !isStaff && !parts;
}

interface ListPage<Row> {
  items: Row[];
  next_page_token?: string | null;
}

/** Reads a page without its hidden rows, and adds the following pages while it is less than half full. */
export async function visiblePage<Page extends ListPage<unknown>>(
  read: (query: Paging['query']) => Promise<Page>,
  query: Paging['query'],
  isHidden: (row: Page['items'][number]) => boolean,
): Promise<Page & { hidden: number }> {
  const items: Page['items'] = [];
  let hidden = 0;
  let token = query.page_token;

  for (let requests = 1; ; requests += 1) {
    const page = await read({ ...query, page_token: token });
    const visible = page.items.filter((row) => !isHidden(row));
    items.push(...visible);
    hidden += page.items.length - visible.length;
    token = page.next_page_token ?? undefined;

    if (!token || items.length >= query.limit / 2 || requests === REQUESTS_MAX) return { ...page, items, hidden };
  }
}

interface PartsSwitchProps {
  /** How many rows of this page are hidden. */
  hidden?: number;
  hiddenText: (count: number) => string;
  shownText: string;
}

/** The line below a list that shows its hidden rows, or hides them again. */
export function PartsSwitch({ hidden = 0, hiddenText, shownText }: PartsSwitchProps): ReactNode {
  const [{ parts }, change] = useQueryParams();
  if (!parts && hidden === 0) return null;
  return (
    <div className="run-sums row muted">
      {parts ? shownText : hiddenText(hidden)}
      <Button size="small" onClick={() => change({ parts: parts ? null : 'yes' })}>
        {parts ? t.hide : t.show}
      </Button>
    </div>
  );
}
