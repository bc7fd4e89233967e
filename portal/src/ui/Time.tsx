import type { ReactNode } from 'react';
import { createStore } from '@/store';
import { dateTime, MISSING, relative } from './format';

const tick = createStore(0);
setInterval(() => tick.set(tick.get() + 1), 20_000);

/** A time relative to now, with the exact time as its tooltip. */
export function Time({ value }: { value: string | number | null | undefined }): ReactNode {
  tick.use();
  if (value == null) return MISSING;
  return (
    <time dateTime={new Date(value).toISOString()} title={dateTime(value)}>
      {relative(value, Date.now())}
    </time>
  );
}
