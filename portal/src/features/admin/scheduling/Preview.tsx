/** What a policy changes, and how it would have changed recent decisions. */

import { keepPreviousData, useQuery } from '@tanstack/react-query';
import { useEffect, useState, type ReactNode } from 'react';
import { Link } from 'react-router';
import { body, http, type Schema } from '@/api/client';
import { texts } from '@/i18n';
import { MISSING, number } from '@/ui/format';
import { Meter } from '@/ui/Page';
import { ErrorAlert, Loading } from '@/ui/states';
import { Time } from '@/ui/Time';
import { Described } from '../parts';
import { differences, settingName, shown, type Policy } from './settings';

const t = texts({
  moved: [
    (changed: number, all: number) => `${changed} of ${all} recent tasks would have had another first choice`,
    (changed: number, all: number) => `最近 ${all} 个任务中，有 ${changed} 个的首选区域会改变`,
  ],
  noDecisions: ['There are no recent decisions to compare', '没有可供对比的近期调度记录'],
  refused: [
    (refused: number, all: number) => `${refused} of ${all} recent tasks of other regions would have been refused`,
    (refused: number, all: number) => `其他区域最近的 ${all} 个任务中，有 ${refused} 个会被拒绝`,
  ],
  nowhere: ['no region', '无可用区域'],
  scores: ['Open a row to compare scores. The lowest wins.', '展开可对比得分的变化，得分越低越优。'],
  stillRuns: ['It keeps running', '仍会继续运行'],
  more: [(count: number) => `and ${count} more`, (count: number) => `另有 ${count} 个`],
});

const TYPING_MS = 300;
const EXAMPLES_MAX = 5;

type Result = Schema['SchedulingPreview'];

export interface PreviewState {
  result?: Result;
  error: unknown;
  /** Whether `result` is for the latest draft. */
  current: boolean;
}

/** Follows `draft`. The outcome also depends on the `revision` that it is compared with. */
export function usePreview(draft: Policy | undefined, revision: number): PreviewState {
  const latest = JSON.stringify(draft);
  const [settled, setSettled] = useState(draft && latest);
  useEffect(() => {
    const timer = setTimeout(() => setSettled(latest), TYPING_MS);
    return () => clearTimeout(timer);
  }, [latest]);
  const query = useQuery({
    queryKey: ['scheduling-preview', revision, settled],
    queryFn: ({ signal }) =>
      body(
        http.POST('/v1/scheduling-policy:preview', { body: { policy: JSON.parse(settled ?? '') as Policy }, signal }),
      ),
    enabled: Boolean(draft && settled),
    placeholderData: keepPreviousData,
  });
  return {
    result: query.data,
    error: query.error,
    current: settled === latest && query.isSuccess && !query.isPlaceholderData,
  };
}

export function Changes({ from, to }: { from: Policy; to: Policy }): ReactNode {
  return (
    <dl className="changes">
      {differences(from, to).map((key) => (
        <div key={key}>
          <dt>{settingName(key)}</dt>
          <dd>
            <span className="muted">{shown(from, key)} →</span> <strong>{shown(to, key)}</strong>
          </dd>
        </div>
      ))}
    </dl>
  );
}

/** Groups with the largest first, each of which opens to show its newest items. */
function Groups<Item>({
  items,
  by,
  children,
}: {
  items: Item[];
  by: (item: Item) => string;
  children: (item: Item) => ReactNode;
}): ReactNode {
  const groups = [...new Set(items.map(by))].map((title) => ({
    title,
    members: items.filter((item) => by(item) === title),
  }));
  return groups
    .sort((a, b) => b.members.length - a.members.length)
    .map(({ title, members }) => (
      <details key={title} className="preview-group">
        <summary>
          {title} <strong>{number(members.length)}</strong>
        </summary>
        <ul className="plain-list">
          {members.slice(0, EXAMPLES_MAX).map((item, index) => (
            <li key={index}>{children(item)}</li>
          ))}
          {members.length > EXAMPLES_MAX && <li className="muted">{t.more(members.length - EXAMPLES_MAX)}</li>}
        </ul>
      </details>
    ));
}

function decision({ task, name, at, before, after, candidates }: Schema['ChangedDecision']): ReactNode {
  const scores = candidates
    .filter(({ region }) => region === before || region === after)
    .map(({ region, score_before, score_after }, index) => (
      <div key={index}>
        {region}: {number(score_before)} → {number(score_after)}
      </div>
    ));
  return (
    <Described note={scores.length > 0 ? scores : MISSING}>
      <Link to={`/tasks/${encodeURIComponent(task)}`}>{name || task}</Link>{' '}
      <small className="muted">
        <Time value={at} />
      </small>
    </Described>
  );
}

function refusal({ task, detail, running }: Schema['RefusedGuest']): ReactNode {
  return (
    <Described
      note={
        <>
          <span lang="en">{detail}</span> {running && `(${t.stillRuns})`}
        </>
      }
    >
      <code>{task}</code>
    </Described>
  );
}

/** The outcome in a sentence or two. */
export function summary({
  changed,
  decisions_examined,
  refused,
  guests_examined,
}: Result): [own: string, guests: string | false] {
  return [
    decisions_examined > 0 ? t.moved(changed.length, decisions_examined) : t.noDecisions,
    guests_examined > 0 && t.refused(refused.length, guests_examined),
  ];
}

export function Preview({ result, error, current }: PreviewState): ReactNode {
  if (error) return <ErrorAlert error={error} />;
  if (!result) return <Loading rows={2} />;
  const { changed, decisions_examined, refused, guests_examined } = result;
  const [own, guests] = summary(result);
  return (
    <div className="stack" aria-busy={!current}>
      <div className="preview-part">
        <p role="status">{own}</p>
        {decisions_examined > 0 && <Meter share={changed.length / decisions_examined} label={own} />}
        <Groups items={changed} by={({ before, after }) => `${before ?? t.nowhere} → ${after ?? t.nowhere}`}>
          {decision}
        </Groups>
        {changed.length > 0 && <small className="muted">{t.scores}</small>}
      </div>
      {guests && (
        <div className="preview-part">
          <p role="status">{guests}</p>
          <Meter share={refused.length / guests_examined} label={guests} tone="warning" />
          <Groups items={refused} by={({ origin, rule }) => `${origin} · ${settingName(rule)}`}>
            {refusal}
          </Groups>
        </div>
      )}
    </div>
  );
}
