/** The one project that a tab works in. It stays from page to page, until the user or a link names another. */

import { useEffect } from 'react';
import { useAccess, type Permission } from '@/api/session';
import { createStore, withStorage } from '@/store';
import { useQueryParams } from '@/ui/url';
import { useProjects } from './choices';

const KEY = 'causeway.project';

const remembered = createStore(withStorage('sessionStorage', (storage) => storage.getItem(KEY)) ?? '', (project) =>
  withStorage('sessionStorage', (storage) => storage.setItem(KEY, project)),
);

/** Call it when the user chooses. The address's project is remembered only once its page is drawn, which a click can preempt. */
export function rememberProject(project: string): void {
  remembered.set(project);
}

/**
 * Is `''` while the projects load, and for a user who has none. The user may lack a permission in it: a page then
 * reports that, and never picks another project.
 */
export function useCurrentProject(): string {
  const { can } = useAccess();
  const [{ project: linked }] = useQueryParams();
  const projects = useProjects().data ?? [];

  const isKnown = linked !== undefined && projects.includes(linked);
  useEffect(() => {
    if (isKnown) remembered.set(linked);
  }, [isKnown, linked]);

  const first = (permission: Permission): string | undefined =>
    ['default', ...projects].find((name) => projects.includes(name) && can(permission, name));
  const earlier = remembered.use();
  return linked || (projects.includes(earlier) ? earlier : (first('submit') ?? first('view') ?? projects[0] ?? ''));
}

/** The first value of a form's field that offers `projects`. */
export function useProposedProject(projects: string[]): string | undefined {
  const current = useCurrentProject();
  if (projects.includes(current)) return current;
  return projects.length === 1 ? projects[0] : undefined;
}
