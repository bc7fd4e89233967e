/** What the pages of services share. */

import type { ReactNode } from 'react';
import type { Schema } from '@/api/client';
import { texts } from '@/i18n';
import { enumeration } from '@/ui/enumeration';
import { NodeNote } from '@/ui/NodeDetail';

export type Service = Schema['ServiceView'];

export const words = texts({
  services: ['Services', '服务'],
  model: ['Model', '模型'],
  version: ['Version', '版本'],
  replicas: ['Replicas', '副本'],
  ready: ['Ready replicas', '就绪副本'],
  inFlight: ['Requests in flight', '处理中的请求'],
});

export const serviceStates = enumeration({
  starting: ['Starting', '启动中', 'accent'],
  scaling: ['Scaling', '扩容中', 'accent'],
  updating: ['Updating', '更新中', 'accent'],
  ready: ['Ready', '就绪', 'success'],
  idle: ['Scaled to zero', '已缩容至零'],
  failed: ['Failed', '失败', 'danger'],
  stopping: ['Stopping', '停止中'],
});

/** A state, with the node's own detail below it. */
export function withDetail(status: ReactNode, detail?: string | null): ReactNode {
  return (
    <>
      {status}
      {detail && (
        <div className="muted">
          <NodeNote text={detail} />
        </div>
      )}
    </>
  );
}

export function addressOf({ url, path }: Service): string {
  return url ?? `${location.origin}${path ?? ''}`;
}

/** The options of a call about one service. */
export function target({ project, name }: { project: string; name: string }): {
  headers: { 'X-Project': string };
  params: { path: { service: string } };
} {
  return { headers: { 'X-Project': project }, params: { path: { service: name } } };
}
