/** Parts that several supply pages use. */

import { Form, Input, type FormRule } from 'antd';
import type { ReactNode } from 'react';
import { Link } from 'react-router';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { bytes, MISSING } from '@/ui/format';
import { required } from '@/ui/forms';
import { Time } from '@/ui/Time';
import './supply.css';

export const words = texts({
  partner: ['Partner', '合作伙伴'],
  serverClass: ['Server class', '服务器规格'],
  backend: ['Backend', '后端'],
  kind: ['Kind', '类型'],
  history: ['History', '历史记录'],
  file: ['File', '文件'],
  size: ['Size', '大小'],
  approve: ['Approve', '批准'],
  reject: ['Reject', '驳回'],
  node: ['The node', '节点'],
  tooLarge: [(limit: string) => `The file must be at most ${limit}.`, (limit: string) => `文件不能超过 ${limit}。`],
});

/** The limit of a partner's document and of an order's attachment. */
const FILE_BYTES_MAX = 4 << 20;

export function fileRules(): FormRule[] {
  const validator = (_rule: unknown, file?: File): Promise<void> =>
    (file?.size ?? 0) > FILE_BYTES_MAX
      ? Promise.reject(new Error(words.tooLarge(bytes(FILE_BYTES_MAX))))
      : Promise.resolve();
  return [...required(), { validator }];
}

export function ReasonField({ optional }: { optional?: boolean }): ReactNode {
  return (
    <Form.Item name="reason" label={common.reason} rules={optional ? [] : required()}>
      <Input.TextArea rows={3} />
    </Form.Item>
  );
}

export function PartnerLink({ name }: { name: string | null | undefined }): ReactNode {
  return name ? <Link to={`/supply/partners/${encodeURIComponent(name)}`}>{name}</Link> : MISSING;
}

export function definitionPath(pool: string): string {
  return `/supply/pools/${encodeURIComponent(pool)}`;
}

export interface Happening {
  at: string;
  user?: string | null;
  what: string;
  detail?: string | null;
}

/** Who did what and when. `events` are oldest first, and are shown newest first. */
export function Activity({ events }: { events: Happening[] }): ReactNode {
  return (
    <ol className="activity">
      {events.toReversed().map(({ at, user, what, detail }, index) => (
        <li key={index}>
          <strong>{what}</strong>
          {detail && <span className="plain-text">{detail}</span>}
          <small className="muted">
            {user ?? words.node} · <Time value={at} />
          </small>
        </li>
      ))}
    </ol>
  );
}
