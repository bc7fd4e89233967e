/** Describes an audit record in words. */

import type { Schema } from '@/api/client';
import { labels, texts } from '@/i18n';
import { enumeration } from '@/ui/enumeration';

export type Entry = Schema['AuditEntry'];

export const w = texts({
  log: ['Audit log', '审计日志'],
  address: ['Client address', '客户端地址'],
  outcome: ['Outcome', '结果'],
  token: ['Token or session id', '令牌或会话 ID'],
  trace: ['Trace id', '追踪号'],
});

export const outcomes = enumeration({
  ok: ['Succeeded', '成功', 'success'],
  denied: ['Denied', '被拒绝', 'danger'],
  failed: ['Failed', '失败', 'warning'],
  unknown: ['Unknown', '未知'],
});

const event = labels({
  gap: ['Records were dropped', '有记录被丢弃'],
  expired: ['Old records expired', '旧记录已过期'],
  restored: ['The node was restored from a backup', '节点已从备份恢复'],
  torn_line: ['A crash left half a record', '崩溃留下了不完整的记录'],
  upgraded: ['The log was upgraded', '日志格式已升级'],
});

/** The fixed words of routes, and the methods. */
const word = labels({
  GET: ['Read', '读取'],
  HEAD: ['Read', '读取'],
  POST: ['Create', '创建'],
  PUT: ['Set', '设置'],
  PATCH: ['Change', '修改'],
  DELETE: ['Remove', '删除'],

  access: ['Access details', '访问信息'],
  actions: ['Action', '处理'],
  adapters: ['Adapter', '适配器'],
  alerts: ['Alert', '告警'],
  appeals: ['Appeal', '申诉'],
  artifacts: ['File', '文件'],
  attachments: ['Attachment', '附件'],
  audit: ['Audit log', '审计日志'],
  budgets: ['Budget', '预算'],
  checkpoints: ['Checkpoint', '检查点'],
  comments: ['Comment', '评论'],
  copies: ['Copy', '副本'],
  credit: ['Credit score', '信用评分'],
  'credit-notes': ['Credit note', '费用减免'],
  'dataset-cache': ['Dataset cache', '数据集缓存'],
  datasets: ['Dataset', '数据集'],
  dictionary: ['Dictionary', '字典'],
  document: ['Document', '文档'],
  documents: ['Document', '资质文件'],
  governance: ['Governance', '联邦治理'],
  grants: ['Grant', '授权'],
  groups: ['Group', '用户组'],
  guests: ["Another region's run", '其他区域的运行'],
  hosts: ['Host', '主机'],
  identifiers: ['Identifier', '算力标识'],
  invitations: ['Invitation', '邀请'],
  invoices: ['Invoice', '账单'],
  keys: ['Keys', '密钥'],
  'login-links': ['Login link', '登录链接'],
  logs: ['Log', '日志'],
  mail: ['Mail', '邮件'],
  margins: ['Margin', '分成比例'],
  members: ['Member', '成员'],
  missing: ['Missing parts', '缺失部分'],
  notifications: ['Notification', '通知'],
  operations: ['Machine operation', '主机操作'],
  'order-templates': ['Work order template', '工单模板'],
  orders: ['Work order', '工单'],
  partners: ['Partner', '合作伙伴'],
  password: ['Password', '密码'],
  payments: ['Payment', '款项'],
  payouts: ['Payout', '结算付款'],
  plans: ['Plan', '调度方案'],
  policy: ['Federation policy', '联邦策略'],
  'pool-definitions': ['Pool definition', '资源池定义'],
  'pool-form': ['Pool form', '资源池表单'],
  'pool-precedence': ['Precedence of sources', '数据来源优先级'],
  'pool-submissions': ['Pool submission', '资源池申报'],
  pools: ['Pool', '资源池'],
  prepaid: ['Prepaid account', '预付账户'],
  probes: ['Probe', '探测'],
  'project-invitations': ['Invitation to a project', '项目邀请'],
  projects: ['Project', '项目'],
  proposals: ['Proposal', '提案'],
  quotas: ['Quota', '配额'],
  receipts: ['Receipt', '计量凭证'],
  region: ['Region', '区域'],
  registry: ['Registry', '注册表'],
  releases: ['Release', '版本'],
  reports: ['Report', '报表'],
  roles: ['Role', '角色'],
  rules: ['Rules', '规则'],
  'scheduling-policy': ['Scheduling policy', '调度策略'],
  secrets: ['Secret', '项目密钥'],
  snapshots: ['Snapshot', '快照'],
  statements: ['Statement', '对账单'],
  tariffs: ['Tariff', '资费'],
  tasks: ['Task', '任务'],
  ticket: ['Ticket', '访问票据'],
  tokens: ['Token', '令牌'],
  users: ['User', '用户'],
  vouchers: ['Voucher', '算力券'],
  watch: ['Event stream', '事件流'],
  whoami: ['Own account', '本人账号'],
  workers: ['Worker', '工作节点'],
});

/** Last words of routes that say what is done, in place of the method. */
const verbs = enumeration({
  accept: ['Accept', '接受'],
  acknowledge: ['Acknowledge', '确认'],
  activate: ['Activate', '启用'],
  approve: ['Approve', '批准'],
  cancel: ['Cancel', '取消'],
  check: ['Check', '检查'],
  close: ['Close the month', '结账'],
  confirm: ['Confirm', '确认'],
  cordon: ['Cordon', '停止调度'],
  correct: ['Correct', '更正'],
  deactivate: ['Deactivate', '停用'],
  decision: ['Decide', '裁定'],
  decisions: ['Decide', '审核'],
  decode: ['Decode', '解码'],
  dispute: ['Dispute', '提出异议'],
  drain: ['Drain', '排空'],
  encode: ['Encode', '编码'],
  enterprises: ['Change enterprise codes', '修改企业代码'],
  evict: ['Evict', '驱逐'],
  exclude: ['Take out of service', '停用'],
  expel: ['Expel', '除名'],
  forget: ['Forget', '清除'],
  import: ['Import', '导入'],
  inspect: ['Open', '查看'],
  invite: ['Invite', '邀请'],
  limit: ['Set credit limit', '设置信用额度'],
  location: ['Correct location', '更正位置'],
  look: ['Poll', '查询状态'],
  preview: ['Preview', '预览'],
  recover: ['Recover the registry', '恢复注册表'],
  register: ['Register', '注册'],
  reject: ['Reject', '驳回'],
  reset: ['Reset', '重置'],
  resolve: ['Resolve', '解析'],
  resume: ['Resume', '恢复'],
  retire: ['Retire', '注销'],
  retry: ['Retry', '重试'],
  return: ['Put back in service', '恢复服务'],
  revoke: ['Revoke', '撤销'],
  rollback: ['Roll back', '回滚'],
  rotate: ['Rotate', '轮换'],
  signal: ['Set price signal', '设置价格信号'],
  suspend: ['Suspend', '暂停'],
  swap: ['Swap', '替换'],
  test: ['Test', '测试'],
  'top-up': ['Top up', '充值'],
  uncordon: ['Put back in service', '恢复服务'],
  validate: ['Validate', '校验'],
  vote: ['Vote', '投票'],
  withdraw: ['Withdraw', '撤回'],
});

const t = texts({ signIn: ['Sign in', '登录'], signOut: ['Sign out', '退出登录'] });

/** As in `Task · Cancel`. A word of an unknown route stays as it is. */
export function action({ event: kind, method = '', route = '' }: Entry): string {
  if (kind) return event(kind);
  if (/^\/v1\/(sessions|sso)\b/.test(route)) return method === 'DELETE' ? t.signOut : t.signIn;
  const words = route.split(/[/:]/).filter((part) => part && part !== 'v1' && !part.startsWith('{'));
  const verb = method === 'POST' ? verbs.parse(words.at(-1)) : undefined;
  return (
    verb
      ? [...words.slice(0, -1).map((part) => word(part)), verbs.label(verb)]
      : [...words, method].map((part) => word(part))
  ).join(' · ');
}
