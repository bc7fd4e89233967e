/** A page of the manual. It needs no login. */

import { useQuery } from '@tanstack/react-query';
import { useEffect, type ReactNode } from 'react';
import { Link, Navigate, useLocation } from 'react-router';
import { ApiError } from '@/api/error';
import logo from '@/app/logo.svg';
import { manualPath } from '@/app/manual';
import { Preferences } from '@/app/Preferences';
import { language, texts } from '@/i18n';
import { CodeBlock } from '@/ui/Copy';
import { useTitle } from '@/ui/Page';
import { Loaded } from '@/ui/states';
import './manual.css';
import { Markdown } from './Markdown';

const t = texts({
  manual: ['Manual', '手册'],
  contents: ['Contents', '目录'],
});

const CHINESE = '/manual/README.zh';

async function read(source: string): Promise<string> {
  const response = await fetch(source).catch(() => undefined);
  if (response?.ok) return response.text();
  throw new ApiError(response?.status ?? 0, response?.status === 404 ? { code: 'not_found' } : {});
}

function Article({ pathname }: { pathname: string }): ReactNode {
  const { hash } = useLocation();
  const isMarkdown = !pathname.endsWith('.toml');
  const source = isMarkdown ? `${pathname}.md` : pathname;
  const query = useQuery({ queryKey: ['manual', source], queryFn: () => read(source) });
  useTitle(/^# (.+)/.exec(query.data ?? '')?.[1] ?? t.manual);
  useEffect(() => {
    const heading = [...document.querySelectorAll('article [id]')].find(({ id }) => `#${encodeURI(id)}` === hash);
    if (heading) heading.scrollIntoView();
    else scrollTo(0, 0);
  }, [hash, query.data]);
  return (
    <Loaded query={query}>
      {(text) => (
        <article lang={pathname === CHINESE ? 'zh-CN' : 'en'}>
          {isMarkdown ? <Markdown text={text} base={source} /> : <CodeBlock text={text} />}
        </article>
      )}
    </Loaded>
  );
}

export default function Manual(): ReactNode {
  const { pathname } = useLocation();
  if (/^\/manual(\/docs)?\/?$/.test(pathname)) return <Navigate to={manualPath()} replace />;
  return (
    <div className="manual">
      <header className="topbar">
        <Link to="/" className="row">
          <img src={logo} alt="" width={24} height={24} />
          <strong>Causeway</strong>
        </Link>
        <Link to={manualPath()}>{t.contents}</Link>
        <span className="spacer" />
        <Preferences />
      </header>
      <main>
        {language.get() === 'zh' && pathname !== CHINESE && (
          <p className="muted">
            手册目前只有英文版。另有<Link to={CHINESE}>中文简介</Link>和
            <Link to={manualPath('glossary')}>中英术语表</Link>。
          </p>
        )}
        <Article pathname={pathname} />
      </main>
    </div>
  );
}
