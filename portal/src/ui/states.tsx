/** What a page or panel shows in place of its data: loading, empty, error and no permission. */

import { CompassOutlined, InboxOutlined, LockOutlined, WarningOutlined } from '@ant-design/icons';
import { Alert, Button, Skeleton } from 'antd';
import type { ReactNode } from 'react';
import { Link } from 'react-router';
import { ApiError, Refusal } from '@/api/error';
import { pageNamedIn, reasonPage } from '@/app/manual';
import { language, texts } from '@/i18n';
import { common } from '@/i18n/common';
import { advice } from '@/i18n/advice';
import { chineseFacts, chineseHint, problemTitle } from '@/i18n/problems';
import { reasonTitle } from '@/i18n/reasons';
import { ManualLink } from './ManualLink';
import { NodeDetail } from './NodeDetail';
import type { Tone } from './Status';

const t = texts({
  denied: ['You do not have permission', '没有权限'],
  askAdmin: ['Ask an administrator of this region for a role that allows this.', '请联系本区域的管理员授予相应角色。'],
  notFound: ['Not found', '未找到'],
  noSuch: ['This does not exist, or you may not see it.', '该内容不存在，或你无权查看。'],
  home: ['Go to the start page', '返回首页'],
  failed: ['Something went wrong', '出现错误'],
  stored: [
    'The change is stored, and is made as soon as the region responds.',
    '更改已保存，将在该区域恢复响应后执行。',
  ],
  trace: ['Trace', '追踪号'],
});

interface NoticeProps {
  title: string;
  icon?: ReactNode;
  tone?: Tone;
  action?: ReactNode;
  children?: ReactNode;
}

/** A centred message. With the default icon it is the empty state: say what would be here, and how to get some. */
export function Notice({
  title,
  icon = <InboxOutlined />,
  tone = 'neutral',
  action,
  children,
}: NoticeProps): ReactNode {
  return (
    <div className="notice">
      <span className={`notice-icon tone-${tone}`} aria-hidden>
        {icon}
      </span>
      <strong>{title}</strong>
      {children && <div className="muted">{children}</div>}
      {action}
    </div>
  );
}

export function Loading({ rows = 4 }: { rows?: number }): ReactNode {
  return (
    <div className="loading" role="status" aria-label={common.loading}>
      <Skeleton active title={false} paragraph={{ rows }} />
    </div>
  );
}

export function NoPermission(): ReactNode {
  return (
    <Notice tone="warning" icon={<LockOutlined />} title={t.denied}>
      {t.askAdmin}
    </Notice>
  );
}

export function NotFound(): ReactNode {
  return (
    <Notice icon={<CompassOutlined />} title={t.notFound} action={<Link to="/">{t.home}</Link>}>
      {t.noSuch}
    </Notice>
  );
}

export function errorTitle(error: unknown): string {
  if (error instanceof Refusal) return error.message;
  if (!(error instanceof ApiError)) return t.failed;
  return error.problem.reason ? reasonTitle(error.problem.reason) : problemTitle(error.code);
}

/** The node's own words about an error, which are in English, with the next step and its page of the manual. */
export function ErrorDetail({ error }: { error: unknown }): ReactNode {
  if (error instanceof Refusal) return null;

  const problem = error instanceof ApiError ? error.problem : {};
  const detail = error instanceof Error ? error.message : String(error);
  const fields = problem.field_errors?.filter(({ message }) => !detail.includes(message)) ?? [];
  const page = pageNamedIn(problem.hint ?? '') ?? (problem.reason && reasonPage(problem.reason));
  const stored = problem.stored ? t.stored : undefined;
  const next = stored ?? advice(problem.reason ?? '') ?? (language.get() === 'zh' && chineseHint(problem.code ?? ''));
  return (
    <div className="error-detail">
      {language.get() === 'zh' && chineseFacts(problem).map((line) => <div key={line}>{line}</div>)}
      {next && <div>{next}</div>}
      {(detail || fields.length > 0) && (
        <NodeDetail>
          {detail}
          {fields.map(({ field, message }) => (
            <div key={field + message}>
              <code>{field}</code> {message}
            </div>
          ))}
          {problem.hint && !next && <div>{problem.hint}</div>}
        </NodeDetail>
      )}
      {page && (
        <div>
          <ManualLink page={page} />
        </div>
      )}
      {problem.trace_id && (problem.status ?? 0) >= 500 && (
        <small>
          {t.trace} <code>{problem.trace_id}</code>
        </small>
      )}
    </div>
  );
}

/** An error inside a form. Renders nothing without one. */
export function ErrorAlert({ error }: { error: unknown }): ReactNode {
  if (!error) return null;
  return (
    <Alert
      type="error"
      showIcon
      title={errorTitle(error)}
      description={!(error instanceof Refusal) && <ErrorDetail error={error} />}
    />
  );
}

/** An error in place of data. */
export function ErrorState({ error, retry }: { error: unknown; retry?: () => unknown }): ReactNode {
  if (error instanceof ApiError && error.status === 403) return <NoPermission />;
  if (error instanceof ApiError && error.code === 'not_found') return <NotFound />;
  const action = retry && <Button onClick={() => retry()}>{common.retry}</Button>;
  return (
    <Notice tone="danger" icon={<WarningOutlined />} title={errorTitle(error)} action={action}>
      <ErrorDetail error={error} />
    </Notice>
  );
}

/** The part of a TanStack query that the states need. */
export interface Query<T> {
  data: T | undefined;
  error: unknown;
  refetch: () => unknown;
}

/** Renders a query's data, or its loading or error state. Data stays visible through an outage. */
export function Loaded<T>({ query, children }: { query: Query<T>; children: (data: T) => ReactNode }): ReactNode {
  const transient = query.error instanceof ApiError && query.error.retryable;
  if (query.data !== undefined && (!query.error || transient)) return children(query.data);
  return query.error ? <ErrorState error={query.error} retry={query.refetch} /> : <Loading />;
}
