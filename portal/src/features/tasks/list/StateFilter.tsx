import type { ReactNode } from 'react';
import type { Schema } from '@/api/client';
import { pick, texts } from '@/i18n';
import { common } from '@/i18n/common';
import { MISSING, number } from '@/ui/format';
import { useQueryParams } from '@/ui/url';
import { ACTIVE, countOf, stateLabel } from '../task';

const t = texts({ label: ['Filter by state', '按状态筛选'] });

const GROUPS = ['', 'pending', ACTIVE, 'succeeded', 'failed', 'cancelled'];

function groupLabel(states: string): string {
  if (states === ACTIVE) return pick(['In progress', '进行中']);
  if (states === 'open') return pick(['Not ended', '未结束']);
  if (states === 'ended') return pick(['Ended', '已结束']);
  return states ? states.split(',').map(stateLabel).join(', ') : common.all;
}

/** The number of tasks in each state. A click shows only those. */
export function StateFilter({ counts }: { counts?: Schema['TaskCounts'] }): ReactNode {
  const [{ state = '' }, change] = useQueryParams();
  return (
    <div className="state-filter" role="group" aria-label={t.label}>
      {[...new Set([...GROUPS, state])].map((states) => (
        <button key={states} type="button" aria-pressed={states === state} onClick={() => change({ state: states })}>
          {groupLabel(states)} <span>{counts ? number(countOf(counts, states)) : MISSING}</span>
        </button>
      ))}
    </div>
  );
}
