import { Alert } from 'antd';
import type { ReactNode } from 'react';
import type { Schema } from '@/api/client';
import { reasonPage } from '@/app/manual';
import { language } from '@/i18n';
import { advice } from '@/i18n/advice';
import { reasonTitle } from '@/i18n/reasons';
import { ManualLink } from '@/ui/ManualLink';
import { NodeDetail } from '@/ui/NodeDetail';
import { detailOf } from './advice';
import { AwaitedTasks } from './AwaitedTasks';
import { ChineseFacts } from './ChineseFacts';
import type { Task } from './task';

interface ReasonAlertProps {
  reason: Schema['ReasonView'];
  /** The task that has this reason. A plan has none. */
  task?: Task;
  failed?: boolean;
  children?: ReactNode;
}

/** Why a task failed or waits, and what to do about it. */
export function ReasonAlert({ reason, task, failed, children }: ReasonAlertProps): ReactNode {
  const waits = reason.code === 'waiting_for_tasks';
  return (
    <Alert
      showIcon
      type={failed ? 'error' : 'warning'}
      title={<strong title={reason.code}>{reasonTitle(reason.code)}</strong>}
      description={
        <div className="error-detail">
          {language.get() === 'zh' && task && !task.array && <ChineseFacts task={task} code={reason.code} />}
          {!waits && <NodeDetail>{detailOf(reason)}</NodeDetail>}
          {task && (waits || reason.code === 'dependency_failed') && <AwaitedTasks task={task} />}
          {advice(reason.code)} {children}
          <div>
            <ManualLink page={reasonPage(reason.code)} />
          </div>
        </div>
      }
    />
  );
}
