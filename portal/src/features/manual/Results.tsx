/** The sections of the manual that match a query. The first search builds the index. */

import { SearchOutlined } from '@ant-design/icons';
import { useQuery } from '@tanstack/react-query';
import { useEffect, useMemo, type ReactNode } from 'react';
import { Link } from 'react-router';
import { manualPath } from '@/app/manual';
import { texts } from '@/i18n';
import { useTitle } from '@/ui/Page';
import { Loaded, Notice } from '@/ui/states';
import { buildIndex, search, type Index } from './search';

const t = texts({
  title: ['Search results', '搜索结果'],
  nothing: ['Nothing was found', '没有找到相关内容'],
  advice: ['Try another word, a command or a reason code.', '手册大部分为英文，请尝试英文关键词、命令或原因代码。'],
});

function Hits({ index, query }: { index: Index; query: string }): ReactNode {
  const hits = useMemo(() => search(index, query), [index, query]);
  if (hits.length === 0) {
    return (
      <Notice icon={<SearchOutlined />} title={t.nothing}>
        {t.advice}
      </Notice>
    );
  }
  return (
    <ol className="manual-hits">
      {hits.map(({ id, page, pageTitle, heading, excerpt }) => (
        <li key={id}>
          <Link to={manualPath(page)}>{heading === pageTitle ? pageTitle : `${pageTitle} › ${heading}`}</Link>
          <p className="muted">
            {excerpt.map((piece, position) => (position % 2 ? <mark key={position}>{piece}</mark> : piece))}
          </p>
        </li>
      ))}
    </ol>
  );
}

export function Results({ query }: { query: string }): ReactNode {
  const index = useQuery({ queryKey: ['manual-index'], queryFn: buildIndex, staleTime: Infinity, retry: false });
  useTitle(t.title);
  useEffect(() => void scrollTo(0, 0), [query]);
  return (
    <section aria-label={t.title}>
      <h1>{t.title}</h1>
      <Loaded query={index}>{(built) => <Hits index={built} query={query} />}</Loaded>
    </section>
  );
}
