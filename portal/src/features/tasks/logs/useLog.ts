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
  rank?: number;
}

export function logUrl({ task, run, stream, rank }: LogSource): string {
  const ofRank = rank === undefined ? '' : `&rank=${rank}`;
  return `/v1/tasks/${encodeURIComponent(task)}/logs?stream=${stream}&run=${run}${ofRank}`;
}

/** Whether a run ended without its log. The node may still have a copy. */
export function isLost(task: Task, run: number): boolean {
  const ended = task.ended_runs?.findLast((candidate) => candidate.run === run);
  return ended ? !ended.logs : run < task.runs || Boolean(task.ended_at);
}

export function isGone(error: unknown): boolean {
  return error instanceof ApiError && error.code === 'not_found';
}

export function useLogSize(task: string, run: number, rank?: number): Query<Schema['LogSizes']> {
  return api.useQuery(
    'get',
    '/v1/tasks/{id}/logs:size',
    { params: { path: { id: task }, query: { run, rank } } },
    {
      refetchInterval: ({ state }) =>
        state.data?.complete || isGone(state.error) ? false : state.error ? RETRY_MS : POLL_MS,
    },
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

/** Bytes of a log, and the offset that follows them. */
type Piece = [bytes: Uint8Array, next: number];

/** Reads an ended run's log, which is a plain file. */
async function* download(url: string, offset: number, end: number, signal: AbortSignal): AsyncGenerator<Piece> {
  const response = await send(`${url}&offset=${offset}&limit=${end - offset}`, { signal });
  const reader = response.body?.getReader();
  for (let chunk = await reader?.read(); chunk && !chunk.done; chunk = await reader?.read()) {
    for (let at = 0; at < chunk.value.length; at += PIECE_BYTES) {
      const bytes = chunk.value.subarray(at, at + PIECE_BYTES);
      offset += bytes.length;
      yield [bytes, offset];
    }
  }
}

/** Reads a log as events, whose offsets jump at the gap of a long log. The offset after its end is infinite. */
async function* events(url: string, offset: number, end: number, signal: AbortSignal): AsyncGenerator<Piece> {
  const response = await send(`${url}&offset=${offset}&follow=true`, { signal });
  const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
  let rest = '';
  try {
    for (let chunk = await reader?.read(); chunk && !chunk.done; chunk = await reader?.read()) {
      const lines = (rest + chunk.value).split('\n');
      rest = lines.pop() ?? '';
      for (const line of lines.filter((one) => one.startsWith('data:'))) {
        const event = JSON.parse(line.slice('data:'.length)) as Partial<Schema['LogEvent']>;
        const binary = atob(event.base64 ?? '');
        const next = binary ? (event.offset ?? 0) + binary.length : Infinity;
        yield [new Uint8Array(binary.length).map((_, at) => binary.charCodeAt(at)), next];
        if (next >= end) return;
      }
    }
  } finally {
    await reader?.cancel();
  }
}

/**
 * Loads bytes `start` to `end` of a log; `loaded` is the offset reached. Only `end` and `live` may change: give the
 * component a key for the rest.
 */
export function useLog(
  source: LogSource,
  start: number,
  end: number,
  live: boolean,
): { text: LogText; loaded: number; error: unknown } {
  const [wasLive] = useState(live);
  // A rank's log keeps its live offsets after the run has ended.
  const read = wasLive || source.rank !== undefined ? events : download;
  const [text] = useState(() => new LogText());
  const [loaded, setLoaded] = useState(start);
  const offset = useRef(start);
  const [error, setError] = useState<unknown>();
  const target = useRef(end);
  const wake = useRef<() => void>(undefined);
  const url = logUrl(source);

  useEffect(() => {
    // The size of an ended log leaves out its gap, so it is not an offset of the live one.
    target.current = wasLive && !live ? Infinity : end;
    wake.current?.();
  }, [end, live, wasLive]);

  useEffect(() => {
    const stop = new AbortController();
    let renderedAt = 0;
    const onProgress = (): void => {
      if (performance.now() - renderedAt < RENDER_MS) return;
      renderedAt = performance.now();
      setLoaded(offset.current);
    };
    const follow = async (): Promise<void> => {
      while (!stop.signal.aborted) {
        const before = offset.current;
        if (before >= target.current) {
          await new Promise<void>((resolve) => (wake.current = resolve));
          continue;
        }
        try {
          const pace = pacer();
          for await (const [bytes, next] of read(url, before, target.current, stop.signal)) {
            stop.signal.throwIfAborted();
            text.append(bytes);
            offset.current = next;
            onProgress();
            await pace();
          }
        } catch (cause) {
          if (cause instanceof ApiError && !cause.retryable) return setError(cause);
        }
        setLoaded(offset.current);
        if (offset.current === before) await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
      }
    };
    void follow();
    return () => stop.abort();
  }, [text, url, read]);

  return { text, loaded, error };
}
