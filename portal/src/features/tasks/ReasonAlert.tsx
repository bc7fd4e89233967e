import { Alert } from 'antd';
import type { ReactNode } from 'react';
import type { Schema } from '@/api/client';
import { advice } from '@/i18n/advice';
import { reasonTitle } from '@/i18n/reasons';
import { ManualLink } from '@/ui/ManualLink';
import { detailOf } from './advice';

interface ReasonAlertProps {
  reason: Schema['ReasonView'];
  failed?: boolean;
  children?: ReactNode;
}

/** Why a task failed or waits, and what to do about it. */
export function ReasonAlert({ reason, failed, children }: ReasonAlertProps): ReactNode {
  return (
    <Alert
      showIcon
      type={failed ? 'error' : 'warning'}
      title={<strong title={reason.code}>{reasonTitle(reason.code)}</strong>}
      description={
        <div className="error-detail">
          <div lang="en">{detailOf(reason)}</div>
          {advice(reason.code)} {children}
          <div>
            <ManualLink page={`reasons/${reason.code}`} />
          </div>
        </div>
      }
    />
  );
}
