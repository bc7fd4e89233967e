import type { ReactNode } from 'react';
import { reasonTitle } from '@/i18n/reasons';
import { NodeDetail } from './NodeDetail';

/** `accent` is for work in progress, and `neutral` for what is idle or has ended without a verdict. */
export type Tone = 'success' | 'accent' | 'warning' | 'danger' | 'neutral';

/** A state, as a coloured pill with a dot. */
export function Status({ tone, children }: { tone: Tone; children: ReactNode }): ReactNode {
  return <span className={`status tone-${tone}`}>{children}</span>;
}

/** A name without a verdict, such as a role or a chip model. */
export function Chip({ children }: { children: ReactNode }): ReactNode {
  return <span className="chip">{children}</span>;
}

/** A reason code in the user's language, with the node's own detail below it. */
export function Reason({ code, detail }: { code: string; detail?: string | null }): ReactNode {
  return (
    <div className="reason">
      <span title={code}>{reasonTitle(code)}</span>
      {detail && (
        <div className="muted">
          <NodeDetail>{detail}</NodeDetail>
        </div>
      )}
    </div>
  );
}
