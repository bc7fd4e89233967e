/** Reads logs by byte range. A log is followed by polling its size, so no connection stays open and reads resume. */

import { keepPreviousData, useQuery } from '@tanstack/react-query';
import { useEffect, useRef, useState } from 'react';
import { api, send, type Schema } from '@/api/client';
import { ApiError } from '@/api/error';
import type { Query } from '@/ui/states';
import type { Task } from '../task';
import { LogText } from './LogText';
import { pacer } from './pace';

const POLL_MS = 700;
const RETRY_MS = 2000;
const RENDER_MS = 150;
const TAIL_BYTES = 16 << 10;
const PIECE_BYTES = 64 << 10;

export type Stream = 'stdout' | 'stderr';

export interface LogSource {
  task: string;
  run: number;
  stream: Stream;
}

export function logUrl({ task, run, stream }: LogSource): string {
  return `/v1/tasks/${encodeURIComponent(task)}/logs?stream=${stream}&run=${run}`;
}

export function isLost(task: Task, run: number): boolean {
  const ended = task.ended_runs?.findLast((candidate) => candidate.run === run);
  return ended ? !ended.logs : run < task.runs || Boolean(task.ended_at);
}

export function useLogSize(task: string, run: number): Query<Schema['LogSizes']> {
  return api.useQuery(
    'get',
    '/v1/tasks/{id}/logs:size',
    { params: { path: { id: task }, query: { run } } },
    { refetchInterval: ({ state }) => (state.data?.complete ? false : state.error ? RETRY_MS : POLL_MS) },
  );
}

async function readTail(source: LogSource, size: number): Promise<LogText> {
  const offset = Math.max(0, size - TAIL_BYTES);
  const response = await send(`${logUrl(source)}&offset=${offset}&limit=${size - offset}`);
  const bytes = new Uint8Array(await response.arrayBuffer());
  // The range may start inside a character.
  const first = offset === 0 ? 0 : bytes.findIndex((byte) => byte >> 6 !== 0b10);
  const text = new LogText();
  text.append(bytes.subarray(Math.max(0, first)));
  return text;
}

/** The last few kilobytes before byte `size`. */
export function useTail(source: LogSource, size: number, enabled = true): Query<LogText> {
  return useQuery({
    queryKey: ['log-tail', source, size],
    queryFn: () => readTail(source, size),
    placeholderData: keepPreviousData,
    staleTime: Infinity,
    gcTime: 0,
    enabled,
  });
}

/** Appends the bytes up to `end` that `text` lacks. `text` starts at byte `start` of the log. */
async function readInto(
  text: LogText,
  url: string,
  start: number,
  end: number,
  signal: AbortSignal,
  onProgress: () => void,
) {
  const offset = start + text.bytes;
  const response = await send(`${url}&offset=${offset}&limit=${end - offset}`, { signal });
  const reader = response.body?.getReader();
  const pace = pacer();
  for (let chunk = await reader?.read(); chunk && !chunk.done; chunk = await reader?.read()) {
    for (let at = 0; at < chunk.value.length; at += PIECE_BYTES) {
      signal.throwIfAborted();
      text.append(chunk.value.subarray(at, at + PIECE_BYTES));
      onProgress();
      await pace();
    }
  }
}

/** Loads bytes `start` to `end` of a log. Only `end` may change: give the component a key for the rest. */
export function useLog(source: LogSource, start: number, end: number): { text: LogText; error: unknown } {
  const [text] = useState(() => new LogText());
  const [, setLoaded] = useState(0);
  const [error, setError] = useState<unknown>();
  const target = useRef(end);
  const wake = useRef<() => void>(undefined);
  const url = logUrl(source);

  useEffect(() => {
    target.current = end;
    wake.current?.();
  }, [end]);

  useEffect(() => {
    const stop = new AbortController();
    let renderedAt = 0;
    const onProgress = (): void => {
      if (performance.now() - renderedAt < RENDER_MS) return;
      renderedAt = performance.now();
      setLoaded(text.bytes);
    };
    const follow = async (): Promise<void> => {
      while (!stop.signal.aborted) {
        const before = text.bytes;
        if (start + before >= target.current) {
          await new Promise<void>((resolve) => (wake.current = resolve));
          continue;
        }
        try {
          await readInto(text, url, start, target.current, stop.signal, onProgress);
        } catch (cause) {
          if (cause instanceof ApiError && !cause.retryable) return setError(cause);
        }
        setLoaded(text.bytes);
        if (text.bytes === before) await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
      }
    };
    void follow();
    return () => stop.abort();
  }, [text, url, start]);

  return { text, error };
}
