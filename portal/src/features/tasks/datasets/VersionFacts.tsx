/** The facts of a dataset's version that the list of datasets lacks. */

import { useQuery } from '@tanstack/react-query';
import type { ReactNode } from 'react';
import { Link } from 'react-router';
import { body, http, type Schema } from '@/api/client';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { CopyButton } from '@/ui/Copy';
import { Facts } from '@/ui/Page';
import type { Query } from '@/ui/states';
import { taskPath } from '../task';

type Dataset = Schema['DatasetView'];

const t = texts({
  cached: ['Cached in', '缓存区域'],
  input: ['Input', '输入'],
  site: ['Folder of the site', '本站目录'],
  pools: ['Pools', '资源池'],
  writer: ['Output of', '来源任务'],
});

export function useVersion(project: string, reference: string): Query<Dataset> {
  const request = { headers: { 'X-Project': project }, params: { path: { dataset: reference } } };
  return useQuery({
    queryKey: ['dataset', project, reference],
    queryFn: () => body(http.GET('/v1/datasets/{dataset}', request)),
  });
}

export function VersionFacts({ dataset }: { dataset: Dataset }): ReactNode {
  const input = `data:${dataset.reference}`;
  return (
    <Facts
      items={[
        [
          t.input,
          <span key="input" className="row">
            <code>{input}</code> <CopyButton text={input} />
          </span>,
        ],
        [t.cached, dataset.cached_in.join(', ')],
        [t.site, dataset.site_folder],
        [t.pools, dataset.pools.join(', ')],
        [t.writer, dataset.task && <Link to={taskPath(dataset.task)}>{dataset.task}</Link>],
        [common.user, dataset.created_by],
      ]}
    />
  );
}
