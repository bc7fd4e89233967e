import type { ReactNode } from 'react';
import type { Schema } from '@/api/client';
import { labels } from '@/i18n';
import { Status, type Tone } from '@/ui/Status';

export const stateLabel = labels({
  active: ['Active', '有效'],
  retired: ['Retired', '已注销'],
  pending: ['Pending', '待提交'],
  refused: ['Refused', '被拒绝'],
  disputed: ['Disputed', '有争议'],
  all: ['Active and retired', '有效及已注销'],
});

const TONES: Partial<Record<string, Tone>> = { active: 'success', pending: 'accent', refused: 'danger' };

export function IdentifierState({ identifier }: { identifier: Schema['IdentifierView'] }): ReactNode {
  if (identifier.disputed) return <Status tone="danger">{stateLabel('disputed')}</Status>;
  return <Status tone={TONES[identifier.state] ?? 'neutral'}>{stateLabel(identifier.state)}</Status>;
}
