/** The main menu. The current section shows its pages. */

import type { ReactNode } from 'react';
import { Link, matchRoutes, useLocation } from 'react-router';
import { useAccess, type Access } from '@/api/session';
import { pick, texts } from '@/i18n';
import logo from './logo.svg';
import type { PageRoute, Section } from './section';
import { SECTIONS } from './sections';

const t = texts({ menu: ['Main menu', '主菜单'] });

/** The pages of a section that this user's menu lists. */
export function listed(section: Section, access: Access): PageRoute[] {
  const byDefault = access.isStaff || !section.isForStaff;
  return section.pages.filter((page) => page.label && page.allowed(access) && (page.isListed?.(access) ?? byDefault));
}

const ROUTES = SECTIONS.flatMap((section) => section.pages.map(({ path }) => ({ path, section })));

export function Navigation({ onNavigate }: { onNavigate?: () => void }): ReactNode {
  const access = useAccess();
  const { pathname } = useLocation();
  // The best match counts, because `/tasks/:id` also matches `/tasks/services`.
  const opened = matchRoutes(ROUTES, pathname)?.[0]?.route.section;
  return (
    <nav className="navigation" aria-label={t.menu}>
      <Link to="/" className="brand" onClick={onNavigate}>
        <img src={logo} alt="" width={28} height={28} />
        Causeway
      </Link>
      <ul>
        {SECTIONS.map((section) => {
          const pages = listed(section, access);
          const [first] = pages;
          if (!first) return null;
          const open = section === opened;
          const above = pages.filter((page) => `${pathname}/`.startsWith(`${page.path}/`));
          const current = above.sort((a, b) => b.path.length - a.path.length)[0];
          const nested = open && pages.length > 1;
          return (
            <li key={first.path}>
              <Link
                to={first.path}
                className={open ? 'section open' : 'section'}
                aria-current={open && !nested ? 'page' : undefined}
                onClick={pages.length > 1 ? undefined : onNavigate}
              >
                <section.icon aria-hidden />
                {pick(section.label)}
              </Link>
              {nested && (
                <ul>
                  {pages.map((page) => (
                    <li key={page.path}>
                      <Link to={page.path} aria-current={page === current ? 'page' : undefined} onClick={onNavigate}>
                        {page.label && pick(page.label)}
                      </Link>
                    </li>
                  ))}
                </ul>
              )}
            </li>
          );
        })}
      </ul>
    </nav>
  );
}
