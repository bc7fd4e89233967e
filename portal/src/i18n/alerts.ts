/** The kinds of alerts. */

import type { Schema } from '@/api/client';
import { labels, type Pair } from '.';

export const ALERT_KINDS: Record<string, Pair> = {
  adapter_down: ['An adapter is down', '适配器不可用'],
  approval_requested: ['A large sum awaits approval', '大额支出待审批'],
  background_task_failed: ['A background task has failed', '后台任务异常'],
  balance_low: ['A prepaid balance is running low', '预付余额即将用尽'],
  balance_used_up: ['A prepaid balance is used up', '预付余额已用尽'],
  booking_cancelled: ['A booking was ended', '预订被终止'],
  booking_sold: ['Another region has booked servers', '其他区域预订了服务器'],
  booking_withdrawn: ['A buyer has cancelled a booking', '购买方取消了预订'],
  booking_unserved: ['A booking lacks servers', '预订缺少服务器'],
  budget_currency: ['A cost is in a currency without a budget', '费用币种没有对应预算'],
  budget_used_up: ['A budget is used up', '预算已用尽'],
  budget_warning: ['A budget is running low', '预算即将用尽'],
  chip_failed: ['A chip has failed', '加速卡故障'],
  credit_appeal: ['A credit score is appealed', '收到信用评分申诉'],
  credit_appeal_decided: ['An appeal was decided', '申诉已有结论'],
  credit_note_rejected: ['A request for a credit note was rejected', '费用减免申请被驳回'],
  credit_note_requested: ['A credit note awaits a decision', '费用减免申请待处理'],
  denial_burst: ['Many denied requests', '大量请求被拒绝'],
  snapshot_overdue: ['A snapshot is overdue', '存储卷快照逾期'],
  storage_engine_failed: ['The storage engine fails', '存储引擎故障'],
  storage_not_owned: ['Another node owns the storage engine', '存储引擎归其他节点所有'],
  storage_rolled_back: ['The storage engine was rolled back', '存储引擎已被回滚'],
  dependency_removed: ['Something in use was removed', '正在使用的对象被删除'],
  disk_full: ['The disk is full', '磁盘已满'],
  id_enumeration: ['Guessing of ids', '疑似枚举 ID'],
  identifier_disputed: ['An identifier is disputed', '算力标识存在争议'],
  invoice_overdue: ['An invoice is overdue', '账单已逾期'],
  machine_failed: ['A machine or its disk has failed', '机器或其磁盘故障'],
  machine_lost: ['A rented machine is lost', '租用的主机已丢失'],
  machine_not_joined: ['A new machine has not joined its pool', '新机器未能加入资源池'],
  machine_not_provisioned: ['A platform has refused a machine', '平台拒绝创建机器'],
  machine_not_released: ['A machine could not be released', '机器未能释放'],
  machine_notice: ['A rented machine is being drained or was stopped', '租用的主机将被排空或已被关机'],
  machine_unreachable: ['A rented machine cannot be reached', '租用的主机无法访问'],
  machine_unrenewed: ["A hosted machine's owner has not renewed it", '承载的主机未被其所有者续租'],
  mail_delayed: ['Mail is delayed', '邮件发送延迟'],
  mail_dropped: ['Mail was dropped', '邮件已被丢弃'],
  new_network: ['Access from a new network', '来自新网络的访问'],
  objects_orphaned: ['Objects have no project', '存在不属于任何项目的对象'],
  order_escalated: ['A work order was escalated', '工单已升级'],
  order_overdue: ['A work order is overdue', '工单已超时'],
  partner_expired: ["A partner's qualification has expired", '合作伙伴资质已过期'],
  partner_expiring: ["A partner's qualification expires soon", '合作伙伴资质即将过期'],
  password_guessing: ['Password guessing', '疑似猜测密码'],
  password_spraying: ['Password spraying', '疑似密码喷洒'],
  pool_mismatch: ["A pool's servers differ from its definition", '资源池的服务器与申报不符'],
  pool_submitted: ['A pool awaits review', '资源池待审核'],
  pool_unpriced: ['A pool has no price', '资源池没有有效价格'],
  probe_shortfall: ['A probe found less than was declared', '探测结果低于申报值'],
  quorum_lost: ['The registry has no quorum', '注册表失去多数派'],
  region_lost: ['A region is unreachable', '区域失联'],
  row_damaged: ['A stored record is damaged', '存储的记录已损坏'],
  backup_old: ['The newest backup is out of date', '最新备份已过期'],
  backup_failed: ['A backup has failed', '备份失败'],
  clock_not_credible: ['The clock is not credible', '时钟不可信'],
  service_down: ['A service has no ready replica', '服务没有就绪的副本'],
  standby_lost: ['The standby is unreachable', '备用节点失联'],
  statement_disputed: ['A statement is disputed', '对账单存在争议'],
  store_full: ['The store of inputs and results is full', '输入与结果的存储已满'],
  tariff_ending: ["A pool's tariff ends soon", '资源池的资费即将到期'],
  token_guessing: ['Token guessing', '疑似猜测令牌'],
  dataset_lost: ['A dataset is lost', '数据集已丢失'],
  one_copy: ['Data has only one copy', '数据仅剩一个副本'],
  quote_too_low: ["A task's quote or budget is too low", '任务的报价上限或预算不足'],
  rent_uncovered: ['A hard limit does not cover the rent', '硬性限额不足以支付租金'],
  results_expiring: ['Unfetched results expire soon', '尚未取回的结果即将过期'],
  checkpoint_lost: ['A checkpoint is lost', '检查点已丢失'],
  inputs_lost: ['Inputs of waiting tasks are lost', '等待中任务的输入已丢失'],
  results_lost: ['Results are lost', '结果已丢失'],
  task_not_saving: ["A task's work is not being saved", '任务进度未被保存'],
  user_rejected: ['The identity provider has rejected a user', '身份提供方拒绝了某用户'],
  volume_lost: ['A volume is lost', '存储卷已丢失'],
  volume_unreachable: ['A volume cannot be reached', '存储卷无法访问'],
  vote_needed: ["A proposal needs this region's vote", '有提案等待本区域投票'],
  voting_margin_lost: ['No vote can pass', '任何表决都无法通过'],
  voting_margin_shrinking: ['The voting margin is shrinking', '表决余量正在减少'],
  webhook_dropped: ['A webhook message was dropped', 'Webhook 消息已被丢弃'],
  worker_lost: ['A worker is offline', '工作机离线'],
};

export const alertKind = labels(ALERT_KINDS);

const SUSPICIOUS = '请在审计日志中核查该用户或地址；如非正常使用，请吊销相关令牌或停用该用户。';
const TOP_UP = '请充值或提高信用额度，否则相关任务将被停止。';
const BUDGET = '请在“预算”页面核对支出，必要时调整预算。';
const FAULT = '请在“工作机与主机”页面查看故障，修复后恢复服务。';
const FREE_SPACE = '请删除不再需要的任务结果，或扩充磁盘；腾出空间后自动恢复。';
const MAIL = '请检查节点的邮件配置，并用 causeway mail test 验证。';
const ORDER = '请在“工单”页面联系处理人，或重新指派。';
const RENEW = '请合作伙伴上传新的资质文件，并重新审核。';
const PRICE = '请在“资费”页面为该资源池设置资费。';

const CHINESE_STEPS: Partial<Record<string, string>> = {
  adapter_down: '请在“适配器”页面查看健康状态和日志，并检查其平台。',
  background_task_failed: '请在节点日志中查明原因，排除后重启节点；运行中的任务不受影响。',
  balance_low: TOP_UP,
  balance_used_up: TOP_UP,
  booking_cancelled: '请创建同名的新预订，其任务将继续运行。',
  booking_unserved: '请提供方恢复或补充服务器，也可申请费用减免或取消预订。',
  budget_currency: BUDGET,
  budget_used_up: BUDGET,
  budget_warning: BUDGET,
  chip_failed: FAULT,
  quote_too_low: '请在任务页面提高报价上限，或提高项目预算；也可取消该任务。',
  credit_appeal: '请在“信用评分”页面支持或驳回该申诉。',
  credit_appeal_decided: '可在“信用评分”页面查看结论。',
  credit_note_rejected: '请查看驳回理由；如有异议，可再次申请。',
  credit_note_requested: '请批准或驳回该费用减免申请。',
  denial_burst: SUSPICIOUS,
  snapshot_overdue: '请运行 `causeway volume snapshots` 查看原因。',
  storage_engine_failed: '请恢复存储服务、扩容，或更正其配置与凭据。其间新数据暂存于节点磁盘。',
  storage_not_owned:
    '若本节点取代了原节点，请确认原节点不会再启动，然后运行 causeway storage claim；若只是副本，请将其停止。',
  storage_rolled_back: '节点正在检查全部数据块，并从其他区域修复。没有其他副本的数据会另行告警。',
  dependency_removed: '请替换被删除的对象，并重新启动已结束的工作。',
  disk_full: FREE_SPACE,
  id_enumeration: SUSPICIOUS,
  identifier_disputed: '请核对申报的芯片与平台上报的是否一致。',
  invoice_overdue: '请核对账单，并登记或确认付款。',
  machine_failed: FAULT,
  machine_lost: '请在“主机”页面查看原因，并向所在区域确认能否找回；否则请删除后重新创建。',
  machine_not_joined: '请检查镜像、启动脚本，以及机器能否访问本节点。',
  machine_not_provisioned: '请检查该平台的配额和剩余容量。',
  machine_not_released: '节点会继续重试；请在平台上确认该机器是否仍在计费。',
  machine_notice: '请在“主机”页面查看通知；如资源池正在排空，请保存工作后关机；如预算已用尽，请调整预算后开机。',
  machine_unreachable: '请联系所在区域的运维人员；主机仍在运行并继续计费。',
  machine_unrenewed: '请联系其所有者所在区域；主机继续运行并计费，15 天后关机，不会被自动删除。',
  mail_delayed: MAIL,
  mail_dropped: MAIL,
  new_network: SUSPICIOUS,
  objects_orphaned: '请重新创建同名项目以接管这些对象，再决定保留或删除。',
  order_escalated: ORDER,
  order_overdue: ORDER,
  partner_expired: RENEW,
  partner_expiring: RENEW,
  password_guessing: SUSPICIOUS,
  password_spraying: SUSPICIOUS,
  pool_mismatch: '请核对资源池的申报与平台上报的服务器。',
  pool_submitted: '请审核该资源池变更。',
  pool_unpriced: PRICE,
  probe_shortfall: '请在“信用评分”页面查看探测结果，并联系该提供方。',
  quorum_lost: '请在“联邦成员”页面查看失联的投票节点；多数派恢复后自动追平。',
  region_lost: '请联系该区域的运维人员；其任务会自动等待或迁移。',
  row_damaged: '请运行 causeway doctor 查看损坏的记录，检查磁盘，必要时从备份恢复。',
  backup_old: '请立即备份，或设置 backup.dir 以定时备份。',
  backup_failed: '请检查 backup.dir 是否已挂载、可写且有剩余空间。',
  clock_not_credible:
    '系统时钟有误时请校正；无误时请运行 causeway clock confirm。在此之前不会清理过期数据，也不会月结。',
  service_down: '请在“服务”页面查看副本的状态和日志。',
  standby_lost: '请检查备用节点及其网络；恢复同步之前，新数据只有一份。',
  statement_disputed: '请在“对账单”页面比较双方的数字。',
  store_full: FREE_SPACE,
  tariff_ending: PRICE,
  token_guessing: SUSPICIOUS,
  user_rejected: '如该用户已离职，请停用其账号，其 API 令牌将一并失效。',
  dataset_lost: '请用 causeway data put 重新上传，或从含文件的备份恢复，或删除该版本。',
  one_copy: '请下载这些数据，或用 causeway data copy 增加副本。',
  results_expiring: '请下载结果，或用 causeway result keep 延长保留时间。',
  checkpoint_lost:
    '运行中的任务会在下次保存时替换它。已结束的任务可用 causeway task retry --fresh 重新开始，或用 causeway result delete 放弃。',
  inputs_lost: '请取消这些任务并重新提交，以再次上传输入。',
  results_lost: '请从含文件的备份恢复，或重新运行任务。',
  task_not_saving: '请用 causeway task status 查看原因。',
  volume_lost: '请向所在区域确认能否找回；否则请将已保存的副本恢复到新的存储卷。',
  volume_unreachable: '请所在区域检查其工作机和网络。',
  vote_needed: '请在“联邦成员”页面的“表决”页签查看该提案，并投赞成票或反对票。',
  voting_margin_lost: '请联系失联成员的运维人员恢复其节点，并运行 causeway doctor 查看其他办法。',
  voting_margin_shrinking: '请联系失联成员的运维人员；趁表决仍能通过，将不再返回的成员除名，或设置通知期使其转为休眠。',
  webhook_dropped: '请检查 Webhook 的地址和签名密钥，并用 causeway webhook test 验证。',
  worker_lost: '请检查该机器的网络和 causeway-worker 服务。',
};

/** What to do about an alert. The node's own next step is in English. */
export function chineseStep(kind: string): string | undefined {
  return CHINESE_STEPS[kind];
}

/** What an alert's typed fields say about it; empty if it has none. */
export function chineseSummary({ subject, user, address, tasks = [] }: Schema['AlertDetails']): string {
  return [
    subject && `对象：${subject}`,
    user && `用户：${user}`,
    address && `来源地址：${address}`,
    tasks.length > 0 && `受影响的任务：${tasks.length} 个`,
  ]
    .filter(Boolean)
    .join('；');
}
