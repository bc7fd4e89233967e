/** Keeps one event stream to the node. It refreshes task queries, and shows when the node cannot be reached. */

import { useEffect } from 'react';
import { createStore } from '@/store';
import { queries, send } from './client';
import { ApiError } from './error';
import { refreshIdentity } from './session';

/** More than two of the node's heartbeats. */
const SILENCE_MS_MAX = 40_000;
const REFRESH_MS = 700;
const BACKOFF_MS_MAX = 5000;

export const connected = createStore(true);

function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}

function isAboutTasks({ queryKey }: { queryKey: readonly unknown[] }): boolean {
  return /^\/v1\/tasks(?!.*\/logs)/.test(`${queryKey[1]}`);
}

let outdated = false;
let refreshing = false;

/** Refreshes the queries about tasks. Changes that arrive during a refresh share the next one. */
async function refreshTasks(): Promise<void> {
  outdated = true;
  if (refreshing) return;
  refreshing = true;
  while (outdated) {
    // A query's first request is awaited, not restarted, and its response may be older than the change.
    outdated = queries.isFetching({ predicate: (query) => isAboutTasks(query) && query.state.data === undefined }) > 0;
    await queries.invalidateQueries({ predicate: isAboutTasks });
    await sleep(REFRESH_MS);
  }
  refreshing = false;
}

/** Reads the stream until it ends, fails or stays silent for too long. */
async function listen(stop: AbortSignal, onOpen: () => void): Promise<void> {
  const silence = new AbortController();
  const arm = (): number => window.setTimeout(() => silence.abort(), SILENCE_MS_MAX);
  let timer = arm();
  try {
    const response = await send('/v1/watch?topics=tasks', { signal: AbortSignal.any([stop, silence.signal]) });
    onOpen();
    const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
    for (let piece = await reader?.read(); piece && !piece.done; piece = await reader?.read()) {
      clearTimeout(timer);
      timer = arm();
      // A heartbeat has only comment lines.
      if (/^[^:\n]/m.test(piece.value)) void refreshTasks();
    }
  } finally {
    clearTimeout(timer);
  }
}

async function stayConnected(stop: AbortSignal): Promise<void> {
  let failures = 0;
  const onOpen = (): void => {
    failures = 0;
    if (!connected.get()) void queries.invalidateQueries();
    connected.set(true);
    // A task may have changed between the page's first request and the start of the stream.
    void refreshTasks();
  };
  while (!stop.aborted) {
    try {
      await listen(stop, onOpen);
      // The node ends the stream if the user's permissions shrink.
      await refreshIdentity();
    } catch (error) {
      if (stop.aborted) return;
      failures += 1;
      // A refusal is a response too.
      connected.set(error instanceof ApiError && error.code !== 'offline');
    }
    await sleep(Math.min(BACKOFF_MS_MAX, 500 * 2 ** failures));
  }
}

/** Listens while the tab is visible, because a browser opens only six connections to a host over HTTP/1.1. */
export function useConnection(enabled: boolean): void {
  useEffect(() => {
    if (!enabled) return undefined;
    let stop = new AbortController();
    const restart = (): void => {
      stop.abort();
      stop = new AbortController();
      if (!document.hidden) void stayConnected(stop.signal);
    };
    restart();
    // After a change of network, the old stream may hang instead of failing.
    const events = ['visibilitychange', 'online', 'offline'];
    events.forEach((event) => addEventListener(event, restart));
    return () => {
      events.forEach((event) => removeEventListener(event, restart));
      stop.abort();
    };
  }, [enabled]);
}
