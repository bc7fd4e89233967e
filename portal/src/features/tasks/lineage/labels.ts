/** What the picture and the details call a vertex. */

import { texts } from '@/i18n';
import { isBuildName } from '../parts';
import { nameOf } from '../task';
import { isDatasetAddress, type Vertex } from './graph';

export const words = texts({
  lineage: ['Lineage', '数据血缘'],
  madeFrom: ['Made from', '来源'],
});

const t = texts({
  task: ['Task', '任务'],
  build: ['Environment', '运行环境'],
  dataset: ['Dataset', '数据集'],
  uploaded: ['Uploaded dataset', '上传的数据集'],
  service: [(version: number) => `Service, version ${version}`, (version: number) => `服务，版本 ${version}`],
  deleted: ['Deleted dataset', '已删除的数据集'],
  expired: ['Task that is no longer kept', '已不再保留的任务'],
});

export function titleOf(vertex: Vertex): string {
  return vertex.kind === 'task' ? nameOf(vertex.recipe.row) : vertex.id;
}

export function kindOf(vertex: Vertex): string {
  switch (vertex.kind) {
    case 'task':
      return isBuildName(vertex.recipe.row.name) ? t.build : t.task;
    case 'dataset':
      return vertex.dataset.task || vertex.dataset.site_folder ? t.dataset : t.uploaded;
    case 'service':
      return t.service(vertex.service.version);
    case 'gone':
      return isDatasetAddress(vertex.id) ? t.deleted : t.expired;
  }
}
