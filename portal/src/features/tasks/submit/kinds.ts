/** The kinds of work that the form describes. All have a task document; a workspace's has no command. */

import { labels } from '@/i18n';
import type { Draft } from './draft';
import { TEMPLATES } from './templates';

export const KINDS = ['task', 'workspace', 'service'] as const;

export type Kind = (typeof KINDS)[number];

export const kindLabel = labels({
  task: ['Task', '任务'],
  workspace: ['Workspace', '工作空间'],
  service: ['Service', '服务'],
});

export const LISTS: Record<Kind, string> = {
  task: '/tasks',
  workspace: '/tasks/workspaces',
  service: '/tasks/services',
};

/** What a service's form starts from: an existing service, or a task's output. */
type Source = { service: string } | { from: string; output: string };

export function formPath(kind: Kind, project: string, source?: Source): string {
  return `/tasks/new?${new URLSearchParams({ kind, project, ...source })}`;
}

/** The document with which the form opens. A task's name has a random end, as in the CLI, to tell runs apart. */
export function firstText(kind: Kind): string {
  if (kind === 'workspace') return 'name: lab\n';
  if (kind === 'service')
    return 'name: web\nrun: exec python3 -m http.server "$PORT" --bind 127.0.0.1\nservice:\n  ready: /\n';

  return (TEMPLATES[0]?.text ?? '').replace(/^name: .*/, `$&${nameSuffix()}`);
}

function nameSuffix(): string {
  return `~${Math.random().toString(36).slice(2, 6)}`;
}

/** An edited task gets a default name of its own. A name that the user chose stays. */
export function nameOfCopy(name: string): string {
  return name.replace(/~[a-z0-9]{4}$/, nameSuffix());
}

/** The task that the node can check in place of a workspace or a service. */
export function asTask(draft: Draft, kind: Kind): Draft {
  if (kind === 'task' || !draft.editable) return draft;
  return kind === 'workspace' ? draft.with(['command'], ['sh']) : draft.with(['service'], undefined);
}
