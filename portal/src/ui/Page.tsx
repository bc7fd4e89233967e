/** The building blocks of a page's layout. */

import { ArrowLeftOutlined } from '@ant-design/icons';
import { useEffect, useId, type ReactNode } from 'react';
import { Link } from 'react-router';
import type { Tone } from './Status';

export function useTitle(title: string): void {
  useEffect(() => {
    document.title = `${title} · Causeway`;
  }, [title]);
}

interface PageProps {
  title: string;
  /** Shown after the title, usually a `Status`. */
  badge?: ReactNode;
  description?: ReactNode;
  /** The list that this page belongs to. */
  back?: { to: string; label: string };
  actions?: ReactNode;
  children: ReactNode;
}

export function Page({ title, badge, description, back, actions, children }: PageProps): ReactNode {
  useTitle(title);
  return (
    <div className="stack">
      <header className="page-header">
        <div>
          {back && (
            <Link to={back.to} className="back">
              <ArrowLeftOutlined aria-hidden /> {back.label}
            </Link>
          )}
          <div className="row">
            <h1>{title}</h1>
            {badge}
          </div>
          {description && <div className="muted">{description}</div>}
        </div>
        {actions && <div className="row">{actions}</div>}
      </header>
      {children}
    </div>
  );
}

interface PanelProps {
  title?: string;
  description?: ReactNode;
  actions?: ReactNode;
  /** No padding, for a table. */
  flush?: boolean;
  children: ReactNode;
}

/** A card. */
export function Panel({ title, description, actions, flush, children }: PanelProps): ReactNode {
  const id = useId();
  return (
    <section className="panel" aria-labelledby={title ? id : undefined}>
      {(title || actions) && (
        <header>
          {title && (
            <div>
              <h2 id={id}>{title}</h2>
              {description && <small className="muted">{description}</small>}
            </div>
          )}
          {actions && <div className="row">{actions}</div>}
        </header>
      )}
      <div className={flush ? undefined : 'panel-body'}>{children}</div>
    </section>
  );
}

/** A headline figure. Put several in a `<div className="stats">`. */
export function Stat({ label, value, note }: { label: string; value: ReactNode; note?: ReactNode }): ReactNode {
  return (
    <div className="panel stat">
      <span className="muted">{label}</span>
      <strong>{value}</strong>
      {note && <small className="muted">{note}</small>}
    </div>
  );
}

/** Labelled values. Those without a value are left out, and a long one can have a line of its own. */
export function Facts({ items }: { items: (readonly [label: string, value: ReactNode, width?: 'line'])[] }): ReactNode {
  const shown = items.filter(([, value]) => value !== null && value !== undefined && value !== false && value !== '');
  return (
    <dl className="facts">
      {shown.map(([label, value, width]) => (
        <div key={label} className={width}>
          <dt>{label}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}

/** A bar that is filled to `share`, from 0 to 1. */
export function Meter({ share, label, tone = 'accent' }: { share: number; label: string; tone?: Tone }): ReactNode {
  const percent = Math.round(100 * Math.min(1, Math.max(0, share || 0)));
  return (
    <span className={`meter tone-${tone}`} role="meter" aria-label={label} aria-valuenow={percent}>
      <span style={{ width: `${percent}%` }} />
    </span>
  );
}
