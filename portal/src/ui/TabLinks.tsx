import type { ReactNode } from 'react';
import { Link } from 'react-router';

interface Props {
  /** The name of the group, for screen readers. */
  label: string;
  /** The value of the query parameter `tab`. */
  current: string;
  tabs: { key: string; label: ReactNode }[];
}

/** Views of one page. Each is a link, which drops the other view's filters. */
export function TabLinks({ label, current, tabs }: Props): ReactNode {
  return (
    <nav className="tab-links" aria-label={label}>
      {tabs.map((tab) => (
        <Link key={tab.key} to={`?tab=${tab.key}`} replace aria-current={tab.key === current ? 'page' : undefined}>
          {tab.label}
        </Link>
      ))}
    </nav>
  );
}
