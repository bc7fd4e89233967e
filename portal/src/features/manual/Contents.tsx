/** The manual's sidebar: the chapters of its index, and the headings of the open page. */

import { useQuery } from '@tanstack/react-query';
import type { ReactNode } from 'react';
import { Link } from 'react-router';
import { INDEX, manualPath, TRANSLATIONS, translationOf } from '@/app/manual';
import { texts } from '@/i18n';
import { chapters, sections, sourceOf } from './pages';

const t = texts({
  contents: ['Contents', '目录'],
  all: ['All pages', '全部页面'],
});

interface Props {
  /** The open page. */
  page: string;
  onNavigate?: () => void;
}

function Headings({ page, onNavigate }: Props): ReactNode {
  const { data = [] } = useQuery({ ...sourceOf(page), select: sections });
  const headings = page.endsWith('.md') ? data.filter(({ depth }) => depth === 2) : [];
  if (headings.length === 0) return null;
  return (
    <ul>
      {headings.map(({ title, anchor }) => (
        <li key={anchor}>
          <Link to={manualPath(`${page}#${anchor}`)} onClick={onNavigate}>
            {title}
          </Link>
        </li>
      ))}
    </ul>
  );
}

export function Contents({ page, onNavigate }: Props): ReactNode {
  const { data = [] } = useQuery({ ...sourceOf(INDEX), select: chapters });
  const isOpen = (entry: { page: string }): boolean => [entry.page, TRANSLATIONS[entry.page]?.page].includes(page);
  const openChapter = data.find(({ entries }) => entries.some(isOpen)) ?? data[0];

  return (
    <nav className="manual-contents" aria-label={t.contents}>
      <Link to={manualPath()} aria-current={page === INDEX && 'page'} onClick={onNavigate}>
        {t.all}
      </Link>
      {data.map((chapter) => (
        <details key={chapter.title} open={chapter === openChapter}>
          <summary>{chapter.title}</summary>
          <ul>
            {chapter.entries.map((entry) => {
              const shown = translationOf(entry.page) ?? entry;
              return (
                <li key={entry.page}>
                  <Link to={manualPath(shown.page)} aria-current={isOpen(entry) && 'page'} onClick={onNavigate}>
                    {shown.title}
                  </Link>
                  {isOpen(entry) && <Headings page={page} onNavigate={onNavigate} />}
                </li>
              );
            })}
          </ul>
        </details>
      ))}
    </nav>
  );
}
