/** Changes to tasks, and who may make them. */

import { body, http, type Schema } from '@/api/client';
import type { Access } from '@/api/session';
import { hasEnded, type Task } from './task';

export function mayCancel(access: Access, task: Task): boolean {
  return !hasEnded(task) && access.can('cancel', task.project);
}

/** Another region's task belongs to no project here, and an element runs again through its array. */
export function mayRerun(access: Access, task: Task): boolean {
  return !task.element && task.origin === access.region && access.can('submit', task.project);
}

export function cancel(task: Task): Promise<unknown> {
  return http.POST('/v1/tasks/{id}/cancel', { params: { path: { id: task.id } }, body: {} });
}

/** Runs an array's failed and cancelled elements again. */
export function retry(task: Task, key: string): Promise<unknown> {
  const headers = { 'Idempotency-Key': key };
  return http.POST('/v1/tasks/{id}/retry', { params: { path: { id: task.id } }, headers, body: {} });
}

/** Calls with the same `key` create one task. */
export function submit(document: Schema['TaskSpec'], project: string, key: string, plan?: string): Promise<Task> {
  const headers = { 'X-Project': project, 'Idempotency-Key': key };
  // Only a dry run has another response.
  return body(http.POST('/v1/tasks', { params: { query: { plan } }, headers, body: document })) as Promise<Task>;
}

export async function rerun(task: Task, key: string): Promise<Task> {
  const { document } = await body(http.GET('/v1/tasks/{id}/document', { params: { path: { id: task.id } } }));
  return submit(document, task.project ?? 'default', `${key}-${task.id}`);
}
