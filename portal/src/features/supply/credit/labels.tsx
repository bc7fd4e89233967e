import type { ReactNode } from 'react';
import { Link } from 'react-router';
import type { Schema } from '@/api/client';
import { labels } from '@/i18n';
import { Status, type Tone } from '@/ui/Status';
import '../supply.css';

export const evidenceLabel = labels({
  award_honoured: ['Award honoured', '按约完成'],
  award_dropped: ['Award dropped', '中标后未履约'],
  late_start: ['Late start', '启动延迟'],
  run_failed: ["Run failed through the provider's fault", '因提供方原因运行失败'],
  receipt_disputed: ['Receipt disputed', '计量凭证有争议'],
  payment_overdue: ['Payment overdue', '付款逾期'],
  probe_passed: ['Probe passed', '核验通过'],
  probe_shortfall: ['Less than claimed', '实际资源低于声明'],
  probation: ['Probation', '观察期'],
});

const appealLabel = labels({
  sending: ['Sending', '发送中'],
  open: ['Open', '待裁定'],
  upheld: ['Upheld', '申诉成立'],
  rejected: ['Rejected', '已驳回'],
  refused: ['Not accepted', '未受理'],
});

const TONES: Record<Schema['AppealState'], Tone> = {
  sending: 'neutral',
  open: 'accent',
  upheld: 'success',
  rejected: 'danger',
  refused: 'danger',
};

export function AppealState({ state }: { state: Schema['AppealState'] }): ReactNode {
  return <Status tone={TONES[state]}>{appealLabel(state)}</Status>;
}

/** A region, or `partner:NAME`. */
export function SubjectLink({ subject }: { subject: string }): ReactNode {
  return <Link to={`/supply/credit/${encodeURIComponent(subject)}`}>{subject.replace('partner:', '')}</Link>;
}
