/** The typed client of `/v1`, and the query cache. */

import { MutationCache, QueryClient } from '@tanstack/react-query';
import createFetchClient from 'openapi-fetch';
import createQueryClient from 'openapi-react-query';
import { createStore } from '@/store';
import { ApiError } from './error';
import type { components, paths } from './schema';

export type Schema = components['schemas'];

/** Whether someone has been signed in on this page, and has not signed out. */
export const hadSession = createStore(false);

/** Who is signed in: `undefined` until that is known, `null` if nobody is. */
export const identity = createStore<Schema['Identity'] | null | undefined>(
  undefined,
  (me) => me && hadSession.set(true),
);

/** Like `fetch`, with the session's CSRF token. Throws `ApiError` unless the response is a success. */
export async function send(input: Request | string, init?: RequestInit): Promise<Response> {
  const request = new Request(input, init);
  const csrf = identity.get()?.csrf_token;
  if (csrf && !['GET', 'HEAD'].includes(request.method)) request.headers.set('X-CSRF-Token', csrf);
  const response = await fetch(request).catch((error: unknown) => {
    throw request.signal.aborted ? error : new ApiError(0, {});
  });
  if (response.ok) return response;
  const error = await ApiError.of(response);
  if (error.status === 401 && identity.get()) identity.set(null);
  throw error;
}

/** Calls for event handlers: `await http.POST('/v1/…', { params, body })`. They throw `ApiError`. */
export const http = createFetchClient<paths>({ fetch: (request) => send(request) });

/** Hooks for rendering: `api.useQuery('get', '/v1/…', { params })`. */
export const api = createQueryClient(http);

/** The body of a successful call that has one. */
export async function body<T>(call: Promise<{ data?: T }>): Promise<T> {
  return (await call).data as T;
}

/** The header with which a `PUT` creates, and is refused if the object exists. */
export const CREATE_ONLY = { 'If-None-Match': '*' } as const;

/** Query options for data that changes without an event on `/v1/watch`. */
export const POLL = { refetchInterval: 5000 } as const;

export const queries: QueryClient = new QueryClient({
  defaultOptions: {
    queries: {
      staleTime: 1000,
      // The browser's idea of being offline says nothing about a node on this machine or network.
      networkMode: 'always',
      retry: (failures, error) => failures < 2 && error instanceof ApiError && error.retryable,
    },
    mutations: { networkMode: 'always' },
  },
  // A change may affect any list, and so may a conflict with someone else's change.
  mutationCache: new MutationCache({ onSettled: () => void queries.invalidateQueries() }),
});

/** A value for `Idempotency-Key`. `crypto.randomUUID` exists only on HTTPS and localhost. */
export function idempotencyKey(): string {
  return Array.from(crypto.getRandomValues(new Uint8Array(16)), (byte) => byte.toString(16).padStart(2, '0')).join('');
}
