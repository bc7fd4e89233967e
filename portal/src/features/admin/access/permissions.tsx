/** What the permissions and the built-in roles mean. */

import { Checkbox } from 'antd';
import type { ReactNode } from 'react';
import type { Schema } from '@/api/client';
import type { Permission } from '@/api/session';
import { labels, pick, type Pair } from '@/i18n';
import { Described } from '../parts';

const MEANINGS: Record<Permission, [name: Pair, meaning: Pair]> = {
  view: [
    ['View tasks', '查看任务'],
    ['List tasks and read their state, events and explanations.', '查看任务列表及其状态、事件和调度说明。'],
  ],
  submit: [
    ['Submit tasks', '提交任务'],
    ['Upload inputs, plan and submit tasks.', '上传输入文件，生成调度方案并提交任务。'],
  ],
  cancel: [
    ['Cancel tasks', '取消任务'],
    ['Stop tasks that have not ended.', '终止尚未结束的任务。'],
  ],
  logs: [
    ['Read logs', '查看日志'],
    ["Read tasks' logs.", '查看任务的运行日志。'],
  ],
  outputs: [
    ['Download files', '下载文件'],
    ["Download tasks' inputs and outputs.", '下载任务的输入和输出文件。'],
  ],
  cost: [
    ['Read cost', '查看费用'],
    ['Read usage and cost.', '查看用量和费用。'],
  ],
  secrets: [
    ['Secrets', '管理密钥'],
    ["Manage the project's secrets.", '管理项目的密钥。'],
  ],
  machines: [
    ['Machines', '管理主机'],
    ['Provision, change and release machines and reservations.', '创建、变更和释放主机及预留。'],
  ],
  grant: [
    ['Grant roles', '授权'],
    ['Grant and revoke roles, up to the permissions that one holds.', '在自身权限范围内授予和撤销角色。'],
  ],
  catalog: [
    ['Read the catalogue', '查看目录'],
    ['Read pools, identifiers, the dictionary and the members.', '查看资源池、算力标识、字典和成员。'],
  ],
  inspect: [
    ['Inspect', '查看运行状况'],
    [
      "Read adapters, their logs, and pools' inventories and guests.",
      '查看适配器及其日志、资源池明细和其他区域的运行。',
    ],
  ],
  identifiers: [
    ['Identifiers', '管理算力标识'],
    ['Register, revise and retire identifiers.', '注册、修订和注销算力标识。'],
  ],
  dictionary: [
    ['Dictionary', '发布字典'],
    ['Publish dictionary releases.', '发布数据字典的新版本。'],
  ],
  pools: [
    ['Operate pools', '运维资源池'],
    [
      'Cordon, drain and price pools, evict guests and set the scheduling policy.',
      '停止调度、排空、定价、驱逐运行及设置调度策略。',
    ],
  ],
  supply: [
    ['Supply', '供给资源'],
    ['Define pools, apply as a partner and keep its documents.', '定义资源池，申请成为合作伙伴并维护其资质文件。'],
  ],
  partners: [
    ['Partners', '管理合作伙伴'],
    ['Review, approve, suspend and end partners.', '审核、批准、暂停和终止合作伙伴。'],
  ],
  adapters: [
    ['Adapters', '管理适配器'],
    ['Register, swap, test and remove plugins.', '注册、替换、测试和删除插件。'],
  ],
  members: [
    ['Members', '管理成员'],
    ["Invite members, vote, and rotate this node's keys.", '邀请成员、参与表决及轮换本节点密钥。'],
  ],
  backup: [
    ['Backups', '备份'],
    ['Take snapshots and checkpoints.', '创建快照和检查点。'],
  ],
  guests: [
    ["Other regions' tasks", '访问外区任务'],
    ["Use one's task permissions on other regions' tasks at this node.", '对本节点上其他区域的任务行使任务权限。'],
  ],
  directory: [
    ['Read accounts', '查看账号'],
    ['Read projects, users, groups, grants and the list of tokens.', '查看项目、用户、用户组、授权和令牌列表。'],
  ],
  users: [
    ['Manage accounts', '管理账号'],
    ["Manage projects, users, groups, roles and other users' tokens.", '管理项目、用户、用户组、角色及他人的令牌。'],
  ],
  quotas: [
    ['Quotas', '设置配额'],
    ['Set quotas and shares.', '设置配额和份额。'],
  ],
  audit: [
    ['Audit', '审计'],
    ['Read and verify the audit log.', '查看和校验审计日志。'],
  ],
  alerts: [
    ['Alerts', '处理告警'],
    ['Read and acknowledge alerts.', '查看和确认告警。'],
  ],
  settle: [
    ['Settle', '结算'],
    ['Set budgets, settle disputes, close months and record payments.', '设置预算、处理争议、结账及登记款项。'],
  ],
};

export const PERMISSIONS = Object.keys(MEANINGS) as Permission[];

/** Those that a grant in one project gives. */
export const IN_PROJECTS: Permission[] = [
  'view',
  'submit',
  'cancel',
  'logs',
  'outputs',
  'cost',
  'secrets',
  'machines',
  'grant',
];

export function permissionName(permission: Permission): string {
  return pick(MEANINGS[permission][0]);
}

function described(permission: Permission): ReactNode {
  return <Described note={pick(MEANINGS[permission][1])}>{permissionName(permission)}</Described>;
}

export function PermissionList({ permissions }: { permissions: Permission[] }): ReactNode {
  return (
    <ul className="permissions">
      {permissions.map((permission) => (
        <li key={permission}>{described(permission)}</li>
      ))}
    </ul>
  );
}

interface PickerProps {
  id?: string;
  offered: Permission[];
  /** `Form.Item` sets these. */
  value?: Permission[];
  onChange?: (value: Permission[]) => void;
}

export function PermissionPicker({ id, offered, value, onChange }: PickerProps): ReactNode {
  return (
    <div id={id}>
      <Checkbox.Group
        value={value}
        onChange={onChange}
        className="permissions"
        options={offered.map((permission) => ({ value: permission, label: described(permission) }))}
      />
    </div>
  );
}

/** A custom role keeps its own name. */
export const roleName = labels({
  admin: ['Administrator', '管理员'],
  auditor: ['Auditor', '审计员'],
  declassifier: ['Declassifier', '限制解除人'],
  finance: ['Finance', '财务'],
  'machine-user': ['Machine user', '主机使用者'],
  operator: ['Operator', '运维'],
  'run-exec': ['Enters runs', '进入运行环境'],
  submitter: ['Submitter', '任务提交者'],
  supplier: ['Supplier', '供应方'],
  viewer: ['Viewer', '查看者'],
});

const builtInPurpose = labels({
  admin: ['Everything; in a project, its owner', '拥有全部权限；在项目中即为项目所有者'],
  auditor: ['Reads the audit log, alerts, accounts, tasks and cost', '查看审计日志、告警、账号、任务和费用'],
  declassifier: ['Lifts the restrictions of datasets, volumes and results', '解除数据集、存储卷和结果的限制'],
  finance: ['Reads tasks, usage and cost, and settles disputes', '查看任务、用量和费用，并负责结算'],
  'machine-user': ['Runs tasks, fetches their results and rents machines', '运行任务、获取结果并租用主机'],
  operator: ["Runs the region's pools, adapters and machines", '运维本区域的资源池、适配器和主机'],
  'run-exec': ['Enters running tasks with a terminal, ssh and ports', '通过终端、ssh 和端口转发进入运行中的任务'],
  submitter: ['Runs tasks and fetches their results', '运行任务并获取结果'],
  supplier: ['Works for a partner, and manages its pools and documents', '代表合作伙伴管理其资源池和资质文件'],
  viewer: ['Reads tasks and their logs', '查看任务及其日志'],
});

export function rolePurpose({ name, description, built_in }: Schema['RoleView']): string {
  return built_in ? builtInPurpose(name) : description;
}
