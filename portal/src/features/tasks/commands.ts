/** Changes to tasks, and who may make them. */

import { body, http, type Schema } from '@/api/client';
import { ApiError } from '@/api/error';
import type { Access } from '@/api/session';
import { quoted, type Quote, type Quoted } from '@/features/billing/QuotedDialog';
import { hasEnded, type Task } from './task';

export function mayCancel(access: Access, task: Task): boolean {
  return !hasEnded(task) && access.can('cancel', task.project);
}

export function mayExtend(access: Access, task: Task): boolean {
  const isOpen = !hasEnded(task) && !task.cancel_requested;
  return isOpen && !task.array && task.origin === access.region && access.can('submit', task.project);
}

export function mayEnter(access: Access, task: Task): boolean {
  return task.state === 'running' && !task.array && task.origin === access.region && access.can('submit', task.project);
}

/**
 * Another region's task belongs to no project here. An element runs again through its array, and the task of a workspace
 * or a service through that.
 */
export function mayRerun(access: Access, task: Task & Partial<Schema['TaskRow']>): boolean {
  const isPart = Boolean(task.element ?? task.workspace ?? task.service);
  return !isPart && task.origin === access.region && access.can('submit', task.project);
}

export function cancel(task: Task): Promise<unknown> {
  return http.POST('/v1/tasks/{id}/cancel', { params: { path: { id: task.id } }, body: {} });
}

const FETCH_POLL_MS = 1000;

/** Repeats a request while the node is fetching what it needs from another region. */
export async function whenFetched<T>(request: () => Promise<T>): Promise<T> {
  for (;;) {
    try {
      return await request();
    } catch (error) {
      if (!(error instanceof ApiError && error.problem.reason === 'busy')) throw error;
      await new Promise((resolve) => setTimeout(resolve, FETCH_POLL_MS));
    }
  }
}

/** Quotes a retry of an array's failed and cancelled elements, or of a single task as a new one. */
export async function quoteRetry(
  task: Task,
  key: string,
  changes: Schema['RetryRequest'],
  onStarted?: (next: Task) => unknown,
): Promise<Quoted<unknown>> {
  const path = { id: task.id };
  const quote = await whenFetched(() =>
    body(http.POST('/v1/tasks/{id}/retry:quote', { params: { path }, body: changes })),
  );

  return quoted(quote, async (query) => {
    const request = { params: { path, query }, headers: { 'Idempotency-Key': key }, body: changes };
    const next = await whenFetched(() => body(http.POST('/v1/tasks/{id}/retry', request)));
    await onStarted?.(next);
  });
}

export type Submitted = Task & { warnings?: string[] };

export interface Submission {
  document: Schema['TaskSpec'];
  project: string;
  /** `resume` names the task from whose checkpoint it starts. */
  from: { resume?: string; checkpoint?: string };
}

function whenResumable<T>({ from }: Submission, request: () => Promise<T>): Promise<T> {
  return from.resume ? whenFetched(request) : request();
}

/** A user has one hold, so a quote that is one of several takes `hold: false`. */
export function quoteTask(submission: Submission, options: { hold?: boolean } = {}): Promise<Quote> {
  const { document, project, from } = submission;
  const request = { params: { query: { ...from, ...options } }, headers: { 'X-Project': project }, body: document };
  return whenResumable(submission, () => body(http.POST('/v1/tasks:quote', request)));
}

/** Calls with the same `key` create one task. */
export function submit(submission: Submission, key: string, query: { quote: string }): Promise<Submitted> {
  const { document, project, from } = submission;
  const headers = { 'X-Project': project, 'Idempotency-Key': key };
  const request = { params: { query: { ...from, ...query } }, headers, body: document };

  // Only a dry run has another response.
  return whenResumable(submission, () => body(http.POST('/v1/tasks', request)) as Promise<Submitted>);
}

/** Where a task that runs again starts: at the beginning, at the latest checkpoint, or at the one with this digest. */
export type Start = 'fresh' | 'latest' | `sha256:${string}`;

export function defaultStart(task: Task): Start {
  return task.state === 'succeeded' ? 'fresh' : 'latest';
}

/** An array's checkpoints are those of its elements. */
export function canResume(task: Task, document?: Schema['TaskSpec']): boolean {
  return Boolean((task.array ? document : task)?.checkpoint);
}

/** A task's document as a new submission in its project. */
export async function copyOf(task: Task, start = defaultStart(task)): Promise<Submission> {
  const { document } = await body(http.GET('/v1/tasks/{id}/document', { params: { path: { id: task.id } } }));
  const resumes = start !== 'fresh' && canResume(task, document);
  const from = resumes ? { resume: task.id, checkpoint: start === 'latest' ? undefined : start } : {};
  return { document, project: task.project ?? 'default', from };
}
