/** The manual: a page or the results of a search, beside the contents. It needs no login. */

import { MenuOutlined } from '@ant-design/icons';
import { useQuery } from '@tanstack/react-query';
import { Button, Drawer } from 'antd';
import { Fragment, useEffect, useState, type ReactNode } from 'react';
import { Link, Navigate, useLocation } from 'react-router';
import logo from '@/app/logo.svg';
import { manualPath, TRANSLATIONS, translationOf } from '@/app/manual';
import { Preferences } from '@/app/Preferences';
import { language, texts } from '@/i18n';
import { CodeBlock } from '@/ui/Copy';
import { SearchFilter } from '@/ui/filters';
import { useTitle } from '@/ui/Page';
import { Loaded } from '@/ui/states';
import { useQueryParams } from '@/ui/url';
import { Contents } from './Contents';
import './manual.css';
import { Markdown } from './Markdown';
import { isChinese, sourceOf } from './pages';
import { Results } from './Results';

const t = texts({
  manual: ['Manual', '手册'],
  contents: ['Contents', '目录'],
  search: ['Search the manual', '搜索手册'],
});

/** Leads a Chinese reader from an English page to what exists in Chinese. */
function ChinesePages({ page }: { page: string }): ReactNode {
  const translation = translationOf(page);
  if (translation) {
    return (
      <p className="muted">
        本页有<Link to={manualPath(translation.page)}>中文版</Link>。
      </p>
    );
  }
  return (
    <p className="muted">
      本页只有英文版。中文页面：
      {Object.values(TRANSLATIONS).map(({ page: translated, title }) => (
        <Fragment key={translated}>
          <Link to={manualPath(translated)}>{title}</Link>、
        </Fragment>
      ))}
      <Link to={manualPath('docs/reference/glossary.md')}>中英术语表</Link>。
    </p>
  );
}

function Article({ page }: { page: string }): ReactNode {
  const { hash, key } = useLocation();
  const query = useQuery(sourceOf(page));
  useTitle(/^# (.+)/.exec(query.data ?? '')?.[1] ?? t.manual);
  // `key` changes with every click on a link, also on one to the current address.
  useEffect(() => {
    const heading = [...document.querySelectorAll('article [id]')].find(({ id }) => `#${encodeURI(id)}` === hash);
    if (heading) heading.scrollIntoView();
    else scrollTo(0, 0);
  }, [hash, key, query.data]);
  return (
    <Loaded query={query}>
      {(text) => (
        <>
          {language.get() === 'zh' && !isChinese(page) && <ChinesePages page={page} />}
          <article lang={isChinese(page) ? 'zh-CN' : 'en'}>
            {page.endsWith('.md') ? <Markdown text={text} base={`/manual/${page}`} /> : <CodeBlock text={text} />}
          </article>
        </>
      )}
    </Loaded>
  );
}

export default function Manual(): ReactNode {
  const { pathname } = useLocation();
  const [{ q: query }] = useQueryParams();
  const [menuOpen, setMenuOpen] = useState(false);
  if (/^\/manual(\/docs)?\/?$/.test(pathname)) return <Navigate to={manualPath()} replace />;

  const path = pathname.slice('/manual/'.length);
  const page = path.endsWith('.toml') ? path : `${path}.md`;
  const closeMenu = (): void => setMenuOpen(false);
  return (
    <div className="manual">
      <header className="topbar">
        <Button
          className="menu-button"
          type="text"
          icon={<MenuOutlined aria-hidden />}
          aria-label={t.contents}
          onClick={() => setMenuOpen(true)}
        />
        <Link to="/" className="manual-brand">
          <img src={logo} alt="Causeway" width={24} height={24} />
          <strong className="wide-only" aria-hidden>
            Causeway
          </strong>
        </Link>
        <SearchFilter name="q" label={t.search} />
        <span className="spacer" />
        <Preferences />
      </header>
      <Drawer title={t.contents} placement="left" size={300} open={menuOpen} onClose={closeMenu}>
        <Contents page={page} onNavigate={closeMenu} />
      </Drawer>
      <div className="manual-columns">
        <aside className="sidebar">
          <Contents page={page} />
        </aside>
        <main>{query?.trim() ? <Results query={query} /> : <Article page={page} />}</main>
      </div>
    </div>
  );
}
