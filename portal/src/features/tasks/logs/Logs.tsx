/** The logs of a task. The run, rank, stream, part and search are in the address. */

import { DownloadOutlined, DownOutlined, UpOutlined, VerticalAlignBottomOutlined } from '@ant-design/icons';
import { Alert, Button, Segmented, Select } from 'antd';
import { useState, type KeyboardEvent, type ReactNode } from 'react';
import type { Schema } from '@/api/client';
import { common } from '@/i18n/common';
import { SearchFilter } from '@/ui/filters';
import { bytes, number, percent } from '@/ui/format';
import { Panel } from '@/ui/Page';
import { ErrorState, Loaded, Notice } from '@/ui/states';
import { Status } from '@/ui/Status';
import { useQueryParams } from '@/ui/url';
import { useSpec } from '../document';
import { isUnreachable, type Task } from '../task';
import './logs.css';
import { LogScreen } from './LogScreen';
import { streamLabel, t } from './texts';
import { isGone, isLost, logUrl, useLog, useLogSize, useTail, type LogSource, type Stream } from './useLog';
import { useSearch } from './useSearch';

/** The most that the page holds in memory. A longer log is shown in parts. */
const PART_BYTES = 80 << 20;
/** While more than this is left to load, the end of the log is shown in its place. */
const QUICK_BYTES = 1 << 20;
const NEEDLE_CHARS_MAX = 400;

interface ViewerProps {
  source: LogSource;
  start: number;
  end: number;
  live: boolean;
  /** Whether the log has other parts. */
  partial: boolean;
}

function Viewer({ source, start, end, live, partial }: ViewerProps): ReactNode {
  const [params] = useQueryParams();
  const needle = (params.find ?? '').slice(0, NEEDLE_CHARS_MAX);
  const { text, loaded, error } = useLog(source, start, end, live);
  const [firstEnd] = useState(end);
  const isLoading = firstEnd - loaded > QUICK_BYTES;
  const tail = useTail(source, firstEnd, isLoading).data;
  const preview = isLoading && !needle ? tail : undefined;
  const search = useSearch(text, needle);
  const [view, setView] = useState({ needle, index: 0, following: !needle });
  if (view.needle !== needle) setView({ needle, index: 0, following: view.following && !needle });

  const step = (by: number): void => {
    if (search.total > 0) setView({ needle, index: (view.index + by + search.total) % search.total, following: false });
  };
  const onKeyDown = (event: KeyboardEvent): void => {
    if (event.key === 'Enter' && !event.nativeEvent.isComposing) step(event.shiftKey ? -1 : 1);
  };
  const follow = (following: boolean): void => setView((before) => ({ ...before, following }));
  const count =
    search.total > 0
      ? `${number(view.index + 1)} / ${number(search.total)}`
      : search.done && !isLoading
        ? t.noMatch
        : t.searching;

  if (error) return <ErrorState error={error} />;
  if (end === 0) return <Notice title={live ? t.emptyYet : t.empty} />;
  return (
    <>
      <div className="toolbar log-tools">
        <span className="log-search" onKeyDown={onKeyDown}>
          <SearchFilter name="find" label={t.search} />
        </span>
        <Button
          icon={<UpOutlined aria-hidden />}
          aria-label={t.previous}
          title={t.previous}
          disabled={search.total === 0}
          onClick={() => step(-1)}
        />
        <Button
          icon={<DownOutlined aria-hidden />}
          aria-label={t.next}
          title={t.next}
          disabled={search.total === 0}
          onClick={() => step(1)}
        />
        <span className="muted" role="status">
          {needle && count}
        </span>
        <span className="spacer" />
        <small className="muted">
          {isLoading ? t.loaded(percent((loaded - start) / (end - start))) : t.lines(number(text.lineCount))}
          {partial && ` · ${t.partOnly}`}
        </small>
        <Button
          icon={<VerticalAlignBottomOutlined aria-hidden />}
          color={view.following ? 'primary' : 'default'}
          variant={view.following ? 'filled' : 'outlined'}
          aria-pressed={view.following}
          onClick={() => follow(!view.following)}
        >
          {t.follow}
        </Button>
      </div>
      <LogScreen
        label={streamLabel(source.stream)}
        key={preview ? 'preview' : 'whole'}
        text={preview ?? text}
        numbered={!preview}
        following={view.following}
        onFollow={follow}
        needle={needle}
        current={search.find(view.index)}
      />
    </>
  );
}

function Streams({
  task,
  run,
  rank,
  size,
  selectors,
}: {
  task: Task;
  run: number;
  rank?: number;
  size: Schema['LogSizes'];
  selectors: ReactNode;
}): ReactNode {
  const [params, change] = useQueryParams();
  const sizes = { stdout: size.stdout_bytes, stderr: size.stderr_bytes };
  const [fallback] = useState<Stream>(sizes.stdout === 0 && sizes.stderr > 0 ? 'stderr' : 'stdout');
  const stream = (['stdout', 'stderr'] as const).find((name) => name === params.stream) ?? fallback;
  const source = { task: task.id, run, stream, rank };
  const parts = Math.max(1, Math.ceil(sizes[stream] / PART_BYTES));
  const chosen = Math.trunc(Number(params.part));
  const part = chosen >= 1 && chosen <= parts ? chosen : parts;
  const range = (at: number): [number, number] => [(at - 1) * PART_BYTES, Math.min(sizes[stream], at * PART_BYTES)];
  const [start, end] = range(part);
  return (
    <>
      <div className="toolbar">
        <Segmented
          aria-label={t.stream}
          value={stream}
          options={Object.entries(sizes).map(([value, length]) => ({
            value,
            label: (
              <>
                {streamLabel(value)} <small className="wide-only">{bytes(length)}</small>
              </>
            ),
          }))}
          onChange={(value) => change({ stream: value, part: null })}
        />
        {selectors}
        {parts > 1 && (
          <Select
            aria-label={t.part}
            value={part}
            popupMatchSelectWidth={false}
            options={Array.from({ length: parts }, (_, index) => ({
              value: index + 1,
              label: range(index + 1)
                .map(bytes)
                .join(' – '),
            }))}
            onChange={(value) => change({ part: `${value}` })}
          />
        )}
        {!size.complete && !isUnreachable(task) && <Status tone="accent">{t.live}</Status>}
        <span className="spacer" />
        {end > 0 && (
          <Button
            icon={<DownloadOutlined aria-hidden />}
            href={logUrl(source)}
            download={`${task.id}-${run}${rank === undefined ? '' : `-rank${rank}`}-${stream}.log`}
          >
            {common.download}
          </Button>
        )}
      </div>
      <Viewer
        key={`${stream} ${part} ${parts > 1 && size.complete}`}
        source={source}
        start={start}
        end={end}
        live={!size.complete}
        partial={parts > 1}
      />
    </>
  );
}

function RunLogs(props: { task: Task; run: number; rank?: number; selectors: ReactNode }): ReactNode {
  const query = useLogSize(props.task.id, props.run, props.rank);
  const [lost, gone] = [isLost(props.task, props.run), isGone(query.error)];
  return (
    <>
      {(!query.data || gone) && props.selectors && <div className="toolbar">{props.selectors}</div>}
      {lost && !gone && query.data && <Alert banner type="warning" title={t.copy} />}
      {gone ? (
        <Notice title={t.lost}>{lost ? t.lostWhy : t.deleted}</Notice>
      ) : (
        <Loaded query={query}>{(size) => <Streams {...props} size={size} />}</Loaded>
      )}
    </>
  );
}

export function Logs({ task }: { task: Task }): ReactNode {
  const [params, change] = useQueryParams();
  const numbers = Array.from({ length: task.runs }, (_, index) => index + 1);
  const run = numbers.find((candidate) => `${candidate}` === params.run) ?? task.runs;
  const runs = task.runs > 1 && (
    <Select
      aria-label={t.run}
      value={run}
      popupMatchSelectWidth={false}
      options={numbers.map((value) => ({ value, label: t.runNumber(value) }))}
      onChange={(value) => change({ run: `${value}`, part: null })}
    />
  );

  const rankNumbers = Array.from({ length: useSpec(task.id).data?.ranks ?? 1 }, (_, index) => index);
  const rank = rankNumbers.find((candidate) => `${candidate}` === params.rank);
  const ranks = rankNumbers.length > 1 && (
    <Select<string>
      aria-label={t.rank}
      value={`${rank ?? ''}`}
      popupMatchSelectWidth={false}
      options={[
        { value: '', label: t.taskLog },
        ...rankNumbers.map((value) => ({ value: `${value}`, label: t.rankNumber(value) })),
      ]}
      onChange={(value) => change({ rank: value || null, part: null })}
    />
  );

  const selectors = (runs || ranks) && (
    <>
      {runs}
      {ranks}
    </>
  );
  return (
    <Panel flush>
      {run === 0 && <Notice title={t.notStarted} />}
      {run > 0 && <RunLogs key={`${run} ${rank}`} task={task} run={run} rank={rank} selectors={selectors} />}
    </Panel>
  );
}
