/** The regions that cannot take a task, and the constraints that rule them out. */

import type { ReactNode } from 'react';
import type { Schema } from '@/api/client';
import { texts } from '@/i18n';
import { Chip, Reason } from '@/ui/Status';
import './placement.css';
import { clauseLabel } from './texts';

const t = texts({
  title: ['Regions that cannot run it', '无法运行该任务的区域'],
  excluded: ['Ruled out by', '排除原因'],
});

interface RefusalsProps {
  refusals: Schema['RefusalView'][];
  clauses?: Schema['ClauseCount'][];
}

export function Refusals({ refusals, clauses = [] }: RefusalsProps): ReactNode {
  if (refusals.length === 0) return null;
  const counts = clauses
    .flatMap(({ clause, regions, parts = [] }) => [
      { name: clauseLabel(clause), regions },
      ...parts.map((part) => ({ name: part.text, regions: part.regions })),
    ])
    .filter(({ regions }) => regions > 0);
  return (
    <div className="refusals">
      <div className="row">
        <h3>{t.title}</h3>
        <span className="spacer" />
        {counts.length > 0 && <small className="muted">{t.excluded}</small>}
        {counts.map(({ name, regions }, index) => (
          <Chip key={index}>
            {name} × {regions}
          </Chip>
        ))}
      </div>
      <ul>
        {refusals.map(({ member, region, reason, clause }) => (
          <li key={member}>
            <strong>{region}</strong>
            <Reason {...reason} />
            <small className="muted wide-only">{clauseLabel(clause)}</small>
          </li>
        ))}
      </ul>
    </div>
  );
}
