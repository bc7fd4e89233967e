import type { Schema } from '@/api/client';

/** The page of a dataset's version. */
export function versionPath({ project, name, version }: Schema['DatasetView']): string {
  return `/tasks/datasets/${encodeURIComponent(name)}/${version}?project=${encodeURIComponent(project)}`;
}

/** The list of a dataset's versions. */
export function versionsPath(project: string, name: string): string {
  return `/tasks/datasets?${new URLSearchParams({ project, name }).toString()}`;
}
