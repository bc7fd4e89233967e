/** Changes to tasks, and who may make them. */

import { body, http, type Schema } from '@/api/client';
import { ApiError } from '@/api/error';
import type { Access } from '@/api/session';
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

/** Another region's task belongs to no project here, and an element runs again through its array. */
export function mayRerun(access: Access, task: Task): boolean {
  return !task.element && task.origin === access.region && access.can('submit', task.project);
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

/** Runs an array's failed and cancelled elements again, or a single task as a new one. */
export function retry(task: Task, key: string, changes: Schema['RetryRequest'] = {}): Promise<Task> {
  const request = { params: { path: { id: task.id } }, headers: { 'Idempotency-Key': key }, body: changes };
  return whenFetched(() => body(http.POST('/v1/tasks/{id}/retry', request)));
}

export type Submitted = Task & { warnings?: string[] };

/** Calls with the same `key` create one task. `resume` names the task from whose checkpoint it starts. */
export function submit(
  document: Schema['TaskSpec'],
  project: string,
  key: string,
  query: { plan?: string; resume?: string; checkpoint?: string; up_to?: string },
): Promise<Submitted> {
  const headers = { 'X-Project': project, 'Idempotency-Key': key };
  // Only a dry run has another response.
  const post = (): Promise<Submitted> =>
    body(http.POST('/v1/tasks', { params: { query }, headers, body: document })) as Promise<Submitted>;
  return query.resume ? whenFetched(post) : post();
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

export async function rerun(task: Task, key: string, start = defaultStart(task)): Promise<Task> {
  const { document } = await body(http.GET('/v1/tasks/{id}/document', { params: { path: { id: task.id } } }));
  const resumes = start !== 'fresh' && canResume(task, document);
  const query = resumes ? { resume: task.id, checkpoint: start === 'latest' ? undefined : start } : {};
  return submit(document, task.project ?? 'default', `${key}-${task.id}`, query);
}
