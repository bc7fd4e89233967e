/** Builds and replicas, which Causeway makes as parts of a user's work. A submitter's lists hide them until asked. */

import { Button } from 'antd';
import type { ReactNode } from 'react';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { useQueryParams } from '@/ui/url';
import './list/list.css';

const t = texts({ show: ['Show them', '显示'], hide: ['Hide them', '隐藏'] });

/** Whether the node gave this name to the build of an environment, or to the dataset that it wrote. */
export function isBuildName(name: string): boolean {
  return /^env-[0-9a-f]{20}(-[0-9a-f]{4})?$/.test(name);
}

export function useHidesParts(): boolean {
  const { isStaff } = useAccess();
  const [{ parts }] = useQueryParams();
  return !isStaff && !parts;
}

interface PartsSwitchProps {
  /** How many rows are hidden. */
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
