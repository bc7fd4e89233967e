import type { ReactNode } from 'react';
import type { Schema } from '@/api/client';
import { labels, texts } from '@/i18n';
import { Status, type Tone } from '@/ui/Status';

export type Definition = Schema['PoolDefinitionView'];

export const names = texts({
  title: ['Pool definitions', '资源纳管'],
  source: ['Source', '来源'],
  servers: ['Servers', '服务器'],
  changed: ['Changed', '更新时间'],
  blocked: ['Gets no work', '不接收任务'],
  review: ['Send for review instead of applying', '提交审核，暂不生效'],
  preview: ['Preview', '预览'],
});

export const sourceLabel = labels({
  api: ['API', 'API 推送'],
  import: ['Spreadsheet', '表格导入'],
  manual: ['Reviewed submission', '人工报送'],
  form: ['Form', '表单填报'],
  discovery: ['Discovery', '插件发现'],
  config: ['Configuration file', '配置文件'],
  plugin: ['Plugin registration', '插件注册'],
});

export const fieldLabel = labels({
  servers: ['Servers', '服务器数量'],
  cpu_model: ['CPU', 'CPU 型号'],
  cores: ['Cores', '核数'],
  memory: ['Memory', '内存'],
  storage: ['Storage', '存储'],
  chips: ['Chips', '加速卡'],
});

const stateLabel = labels({
  active: ['Active', '已启用'],
  inactive: ['Inactive', '已停用'],
  retired: ['Retired', '已退役'],
  pending: ['Pending', '待审核'],
  approved: ['Approved', '已批准'],
  rejected: ['Rejected', '已驳回'],
  withdrawn: ['Withdrawn', '已撤回'],
});

const TONES: Partial<Record<string, Tone>> = {
  active: 'success',
  inactive: 'warning',
  pending: 'accent',
  approved: 'success',
  rejected: 'danger',
};

/** The state of a definition, a server class or a submission. */
export function State({ state }: { state: string }): ReactNode {
  return <Status tone={TONES[state] ?? 'neutral'}>{stateLabel(state)}</Status>;
}
