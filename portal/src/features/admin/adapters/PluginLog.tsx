import { useLayoutEffect, useRef, type ReactNode } from 'react';
import { api } from '@/api/client';
import { texts } from '@/i18n';
import { CopyButton } from '@/ui/Copy';
import { SearchFilter } from '@/ui/filters';
import { Panel } from '@/ui/Page';
import { Loaded, Notice } from '@/ui/states';
import { useQueryParams } from '@/ui/url';

const t = texts({
  log: ['Log', '日志'],
  search: ['Search the log', '搜索日志'],
  about: [
    (count: number) => `The last ${count} lines, kept up to date`,
    (count: number) => `最近 ${count} 行，自动刷新`,
  ],
  empty: ['The plugin has logged nothing', '该插件暂无日志'],
  noMatch: ['No line matches', '没有匹配的行'],
});

const LINES = 500;

/** Stays at the end unless the reader has scrolled up. */
function Tail({ text }: { text: string }): ReactNode {
  const element = useRef<HTMLPreElement>(null);
  const following = useRef(true);
  useLayoutEffect(() => {
    if (following.current) element.current?.scrollTo(0, element.current.scrollHeight);
  }, [text]);
  return (
    <pre
      ref={element}
      className="log-lines"
      role="group"
      aria-label={t.log}
      tabIndex={0}
      onScroll={({ currentTarget: { scrollHeight, scrollTop, clientHeight } }) => {
        following.current = scrollHeight - scrollTop - clientHeight < 8;
      }}
    >
      {text}
    </pre>
  );
}

export function PluginLog({ adapter }: { adapter: string }): ReactNode {
  const [{ q = '' }] = useQueryParams();
  const params = { path: { adapter }, query: { lines: LINES } };
  const log = api.useQuery('get', '/v1/adapters/{adapter}/logs', { params }, { refetchInterval: 2000 });
  const text = log.data?.lines.filter((line) => line.toLowerCase().includes(q.toLowerCase())).join('\n') ?? '';
  return (
    <Panel flush>
      <div className="toolbar">
        <SearchFilter name="q" label={t.search} />
        <span className="spacer" />
        <small className="muted">{t.about(LINES)}</small>
        <CopyButton text={text} />
      </div>
      <Loaded query={log}>{() => (text ? <Tail text={text} /> : <Notice title={q ? t.noMatch : t.empty} />)}</Loaded>
    </Panel>
  );
}
