/** Translations of the built-in instructions and checklists (node/capacity/orders). What an operator wrote is shown as written. */

import { labels } from '@/i18n';

const CHINESE = {
  "Prepare a machine with the resources of this order, and run the order's command on it. The command fetches the task's inputs, runs it and returns its results. Keep the machine running until the order is done.":
    '请按本工单的配置准备一台主机，并在其上运行工单中的命令。该命令会获取任务的输入、运行任务并回传结果。工单完成前请保持主机运行。',
  'Reserve a machine with the requested resources': '预留一台符合配置要求的主机',
  "Check that it reaches this region's runner gateway": '确认主机能访问本区域的运行器网关',
  'Run the command as an unprivileged user': '以非特权用户运行命令',
  'Prepare a machine with the resources of this order, and enter its access details. Only the requester can read them. Never put a password into a comment or an attachment.':
    '请按本工单的配置准备一台主机，并填写登录信息。登录信息仅申请人可见。切勿在评论或附件中填写密码。',
  'Install a machine with the requested resources and image': '按要求的配置和镜像安装主机',
  'Create an account with a new password or key': '使用新的密码或密钥创建账号',
  'Check that the login works': '确认可以正常登录',
  'The machine is no longer needed. Take it back, and complete the order.': '该主机已不再使用。请回收主机并完成工单。',
  'Stop what still runs, and remove the account and its keys': '停止仍在运行的程序，删除账号及其密钥',
  "Erase the requester's data": '清除申请人的数据',
  'Return the machine to the pool': '将主机归还资源池',
};

export const translated = labels(
  Object.fromEntries(Object.entries(CHINESE).map(([english, chinese]) => [english, [english, chinese] as const])),
);
