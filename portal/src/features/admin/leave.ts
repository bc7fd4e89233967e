import type { NavigateFunction } from 'react-router';
import { queries } from '@/api/client';

/** Leaves the page of something that was just removed. Its queries are dropped, because a refresh would fail. */
export async function leave(navigate: NavigateFunction, list: string): Promise<void> {
  queries.removeQueries({ queryKey: ['get'] });
  await navigate(list, { replace: true });
}
