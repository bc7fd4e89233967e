/** The kinds of alerts. */

import { labels, type Pair } from '.';

export const ALERT_KINDS: Record<string, Pair> = {
  budget_currency: ['A cost is in a currency without a budget', '费用币种没有对应预算'],
  budget_used_up: ['A budget is used up', '预算已用尽'],
  budget_warning: ['A budget is running low', '预算即将用尽'],
  credit_appeal: ['A credit score is appealed', '收到信用评分申诉'],
  credit_appeal_decided: ['An appeal was decided', '申诉已有结论'],
  denial_burst: ['Many denied requests', '大量请求被拒绝'],
  id_enumeration: ['Guessing of ids', '疑似枚举 ID'],
  identifier_disputed: ['An identifier is disputed', '算力标识存在争议'],
  invoice_overdue: ['An invoice is overdue', '账单已逾期'],
  mail_delayed: ['Mail is delayed', '邮件发送延迟'],
  mail_dropped: ['Mail was dropped', '邮件已被丢弃'],
  new_network: ['Access from a new network', '来自新网络的访问'],
  order_escalated: ['A work order was escalated', '工单已升级'],
  order_overdue: ['A work order is overdue', '工单已超时'],
  partner_expired: ["A partner's qualification has expired", '合作伙伴资质已过期'],
  partner_expiring: ["A partner's qualification expires soon", '合作伙伴资质即将过期'],
  password_guessing: ['Password guessing', '疑似猜测密码'],
  password_spraying: ['Password spraying', '疑似密码喷洒'],
  pool_submitted: ['A pool awaits review', '资源池待审核'],
  probe_shortfall: ['A probe found less than was declared', '探测结果低于申报值'],
  statement_disputed: ['A statement is disputed', '对账单存在争议'],
  store_full: ['The store of inputs and results is full', '输入与结果的存储已满'],
  token_guessing: ['Token guessing', '疑似猜测令牌'],
};

export const alertKind = labels(ALERT_KINDS);
