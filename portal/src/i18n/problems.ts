/** Titles of the API's error codes (docs/reference/problems.md). */

import type { Schema } from '@/api/client';
import { duration } from '@/ui/format';
import { labels } from '.';

export const problemTitle = labels({
  offline: ['The node cannot be reached', '无法连接到节点'],
  malformed_body: ['The request could not be read', '无法解析请求'],
  invalid_parameter: ['A parameter is not valid', '参数无效'],
  invalid_page_token: ['This page of the list no longer exists', '该分页已失效'],
  unauthenticated: ['You are not signed in', '尚未登录'],
  denied: ['You do not have permission', '没有权限'],
  not_found: ['Not found', '未找到'],
  no_route: ['This node does not have this feature', '此节点不支持该功能'],
  method_not_allowed: ['This node does not support this action', '此节点不支持该操作'],
  conflict: ['This conflicts with the current state', '与当前状态冲突'],
  idempotency_mismatch: ['The request was already sent with other content', '该请求已以不同内容发送过'],
  gone: ['This is no longer stored', '相关记录已不再保留'],
  stale_revision: ['Someone else has changed this', '内容已被他人修改'],
  already_exists: ['This exists already', '该对象已存在'],
  too_large: ['This is too large', '内容过大'],
  unsupported_media_type: ['This format is not supported', '不支持该格式'],
  invalid: ['Some values are not valid', '部分内容无效'],
  refused: ['The request was refused', '请求被拒绝'],
  rate_limited: ['Too many requests', '请求过于频繁'],
  busy: ['The node is busy', '节点繁忙'],
  internal: ['Internal error', '内部错误'],
  not_joined: ['This node has not joined a federation', '此节点尚未加入联邦'],
  overloaded: ['The node is overloaded', '节点过载'],
  timeout: ['The request took too long', '请求超时'],
  unavailable: ['A component is unavailable', '所需组件不可用'],
  disk_full: ["The node's disk is full", '节点磁盘已满'],
});

const LATER = '请稍后重试。';
const RELOAD = '请刷新页面，确认最新内容后重试。';
const CORRECT = '请修改后重试，具体原因见技术详情。';

const HINTS: Partial<Record<string, string>> = {
  malformed_body: CORRECT,
  invalid_parameter: CORRECT,
  invalid_page_token: '请回到列表第一页。',
  unauthenticated: '请重新登录。',
  denied: '请联系本区域的管理员授予相应角色。',
  not_found: '请核对名称；该内容可能已被删除，或你无权查看。',
  no_route: '请联系运维人员升级该节点。',
  conflict: '名称可能已被使用，或对象的当前状态不允许此操作。',
  idempotency_mismatch: RELOAD,
  gone: RELOAD,
  stale_revision: RELOAD,
  already_exists: '未作任何更改。请改用其他名称，或编辑已有对象。',
  too_large: '请减小内容，或使用命令行上传。',
  invalid: CORRECT,
  rate_limited: LATER,
  busy: LATER,
  internal: '请将追踪号发给该节点的运维人员。',
  not_joined: '请联系运维人员创建或加入联邦。',
  overloaded: LATER,
  timeout: '请重试，已确认的操作不会丢失。',
  unavailable: LATER,
  disk_full: '请联系运维人员释放磁盘空间后重试。',
};

/** What to do about an error, for readers who may not understand the node's English detail. */
export function chineseHint(code: string): string | undefined {
  return HINTS[code];
}

/** What an error's typed fields say: the fields that are wrong, and how long to wait. */
export function chineseFacts({ field_errors = [], retry_after_s }: Partial<Schema['Problem']>): string[] {
  const places = field_errors
    .filter(({ field }) => field)
    .map(({ field, offset }) => (offset == null ? field : `${field}（偏移 ${offset} 字节处）`));
  return [
    places.length > 0 ? `有误的字段：${[...new Set(places)].join('、')}。` : '',
    retry_after_s ? `需等待 ${duration(retry_after_s * 1000)}。` : '',
  ].filter(Boolean);
}
