/** A part of the form that most work does not need. */

import { useState, type ReactNode } from 'react';
import { pathOf, type Draft } from './draft';
import { isWithin, useEditor } from './fields';

/** The values that the node writes into a document which does not set them. */
const DEFAULTS: Partial<Record<string, string>> = {
  objective: 'balanced',
  priority: '50',
  ranks: '1',
  'resources.cpu': '1',
  'resources.memory': '256 MiB',
  'resources.storage': '1 GiB',
  'retry.max_attempts': '3',
};

function isSet(draft: Draft, field: string): boolean {
  const path = pathOf(field);
  const text = draft.string(path);
  return draft.keys(path).length > 0 || (text !== '' && text !== DEFAULTS[field]);
}

interface FoldProps {
  title: string;
  /** What is inside, in a few words. */
  about: string;
  /** The fields of the document that it edits. */
  fields: string[];
  /** Whether it has a value besides those of `fields`. */
  hasValue?: boolean;
  children: ReactNode;
}

/** Opens when one of its fields gets a value or an error. Only the user closes it. */
export function Fold({ title, about, fields, hasValue, children }: FoldProps): ReactNode {
  const { draft, problems } = useEditor();
  const isFilled = Boolean(hasValue) || fields.some((field) => isSet(draft, field));
  const isInvalid = problems.some((problem) => fields.some((field) => isWithin(problem, field)));

  const [open, setOpen] = useState(isFilled || isInvalid);
  const [before, setBefore] = useState({ isFilled, isInvalid });
  if (isFilled !== before.isFilled || isInvalid !== before.isInvalid) {
    setBefore({ isFilled, isInvalid });
    if ((isFilled && !before.isFilled) || (isInvalid && !before.isInvalid)) setOpen(true);
  }

  return (
    <details className="fold" open={open} onToggle={(event) => setOpen(event.currentTarget.open)}>
      <summary>
        <strong>{title}</strong>
        <small className="muted">{about}</small>
      </summary>
      <div className="stack">{children}</div>
    </details>
  );
}
