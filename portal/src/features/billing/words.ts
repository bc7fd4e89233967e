/** The terms and states of billing. */

import { labels, texts } from '@/i18n';
import { enumeration } from '@/ui/enumeration';

export const w = texts({
  amount: ['Amount', '金额'],
  billedTime: ['Billed time', '计费时长'],
  buyer: ['Buyer', '购买方'],
  creditNotes: ['Credit notes', '费用减免'],
  currency: ['Currency', '币种'],
  due: ['Due', '付款期限'],
  freeTime: ['Free time', '免费时长'],
  reference: ['Bank reference', '银行流水号'],
  day: ['Day of the transfer', '转账日期'],
  issued: ['Issued', '开具日期'],
  issuer: ['Issuer', '发放机构'],
  month: ['Month', '账期'],
  noMatch: ['Nothing matches these filters', '没有符合筛选条件的记录'],
  otherRegion: ['Other region', '对方区域'],
  payee: ['Payee', '收款方'],
  payer: ['Payer', '付款方'],
  provider: ['Provider', '服务方'],
  serverClass: ['Server class', '服务器规格'],
  side: ['Direction', '方向'],
  signedCopy: ['Download signed copy', '下载签名副本'],
  statement: ['Statement', '对账单'],
});

export const sides = enumeration({ buyer: ['Bought', '购入'], provider: ['Sold', '售出'] });

export const receiptStates = enumeration({
  running: ['Running', '运行中', 'accent'],
  interim: ['Interim', '阶段计量', 'accent'],
  unconfirmed: ['Unconfirmed', '待确认', 'warning'],
  confirmed: ['Confirmed', '已确认', 'success'],
  disputed: ['Disputed', '有争议', 'danger'],
});

export const statementStates = enumeration({
  open: ['Open', '未结账', 'accent'],
  proposed: ['Awaiting the buyer', '待购买方确认', 'warning'],
  agreed: ['Agreed', '双方已确认', 'success'],
  disputed: ['Disputed', '有争议', 'danger'],
});

export const invoiceStates = enumeration({
  open: ['Unpaid', '待付款', 'accent'],
  overdue: ['Overdue', '已逾期', 'danger'],
  settled: ['Settled', '已结清', 'success'],
  credit_note: ['Credit note', '贷项通知单'],
  internal: ['Internal', '内部使用'],
});

export const receiptKind = labels({
  task: ['Task', '任务'],
  machine: ['Machine', '主机'],
  reservation: ['Reservation', '预留'],
  volume: ['Volume', '存储卷'],
});

export const freeReason = labels({
  staging: ['Queueing, fetching inputs and storing results', '排队、获取输入和保存结果'],
  booked: ['Paid for by a booking', '已包含在预订费用中'],
  frozen: ['Frozen because the lease had expired', '租约到期，任务被冻结'],
  unmetered: ["Not metered while the provider's node was down", '服务方节点停机，未计量'],
  superseded: ['The run was given up or superseded', '该次运行已被放弃或取代'],
  provider_fault: ["Failed or evicted through the provider's fault", '因服务方原因失败或被驱逐'],
});

export const noteStates = enumeration({
  requested: ['Requested', '待处理', 'warning'],
  approved: ['Approved', '已批准', 'accent'],
  issued: ['Issued', '已生效', 'success'],
  rejected: ['Rejected', '已驳回', 'danger'],
  withdrawn: ['Withdrawn', '已撤回'],
});
