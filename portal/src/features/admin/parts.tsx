/** Small parts that several administration pages use. */

import type { ReactNode } from 'react';
import { Link } from 'react-router';
import { useAccess } from '@/api/session';
import { MISSING } from '@/ui/format';
import { Chip } from '@/ui/Status';
import './admin.css';

/** The user that the node's API key acts as. It has no account. */
export const NODE_USER = 'operator';

export function Chips({ names }: { names: readonly string[] }): ReactNode {
  if (names.length === 0) return MISSING;
  return (
    <span className="row">
      {names.map((name) => (
        <Chip key={name}>{name}</Chip>
      ))}
    </span>
  );
}

/** A name with a quieter line below it. */
export function Described({ note, children }: { note: ReactNode; children: ReactNode }): ReactNode {
  return (
    <span className="two-lines">
      <span>{children}</span>
      {note && <small className="muted">{note}</small>}
    </span>
  );
}

/** Free text from the node, which is in English and has commands in backticks. */
export function NodeText({ text }: { text: string }): ReactNode {
  return (
    <span lang="en">
      {text.split(/`([^`]+)`/).map((part, index) => (index % 2 ? <code key={index}>{part}</code> : part))}
    </span>
  );
}

export function NodeLines({ lines }: { lines: readonly string[] }): ReactNode {
  return (
    <ul className="plain-list">
      {lines.map((line, index) => (
        <li key={index}>
          <NodeText text={line} />
        </li>
      ))}
    </ul>
  );
}

export function UserLink({ name }: { name: string }): ReactNode {
  const { can } = useAccess();
  return can('directory') && name !== NODE_USER ? (
    <Link to={`/admin/users/${encodeURIComponent(name)}`}>{name}</Link>
  ) : (
    name
  );
}

/** One of this region's pools. */
export function PoolLink({ name }: { name: string }): ReactNode {
  const { region } = useAccess();
  return <Link to={`/resources/pools/${encodeURIComponent(region)}/${encodeURIComponent(name)}`}>{name}</Link>;
}
