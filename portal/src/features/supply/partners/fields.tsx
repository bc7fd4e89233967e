/** A partner's state, and the fields of its application. */

import { DeleteOutlined, PlusOutlined } from '@ant-design/icons';
import { Button, Form, Input, Select } from 'antd';
import type { ReactNode } from 'react';
import type { Schema } from '@/api/client';
import { labels, texts } from '@/i18n';
import { common } from '@/i18n/common';
import { required } from '@/ui/forms';
import { Status, type Tone } from '@/ui/Status';

export type Partner = Schema['PartnerView'];
type Contact = Schema['PartnerContact'];

export const names = texts({
  legalName: ['Registered name', '企业名称'],
  enterprise: ['Enterprise code', '企业代码'],
  enterpriseHelp: ['A unified social credit code or an LEI.', '统一社会信用代码或 LEI。'],
  qualified: ['Qualified until', '资质有效期至'],
  contact: ['Contact', '联系人'],
  contacts: ['Contacts', '联系人'],
  email: ['Mail', '邮箱'],
  phone: ['Phone', '电话'],
  addContact: ['Add a contact', '添加联系人'],
  staff: ['Staff', '员工账号'],
  staffHelp: ['Users with the role supplier.', '拥有 supplier 角色的用户。'],
  backends: ['Allowed backends', '可用后端'],
});

export const stateLabel = labels({
  applied: ['Applied', '已申请'],
  in_review: ['In review', '审核中'],
  rejected: ['Rejected', '已驳回'],
  approved: ['Approved', '已批准'],
  expired: ['Expired', '资质已过期'],
  suspended: ['Suspended', '已暂停'],
  ended: ['Ended', '已终止'],
});

const TONES: Record<Partner['state'], Tone> = {
  applied: 'accent',
  in_review: 'accent',
  rejected: 'danger',
  approved: 'success',
  expired: 'warning',
  suspended: 'warning',
  ended: 'neutral',
};

export function PartnerState({ partner }: { partner: Partner }): ReactNode {
  return <Status tone={TONES[partner.state]}>{stateLabel(partner.state)}</Status>;
}

/** Leaves out what was left empty. */
export function typedContacts(contacts: Contact[]): Contact[] {
  return contacts.map(({ name, email, phone }) => ({
    name,
    email: email?.trim() || null,
    phone: phone?.trim() || null,
  }));
}

/** Adds the letter for its kind to a bare social credit code (18 characters) or LEI (20). */
export function enterpriseCode(typed: string): string {
  const code = typed.normalize('NFKC').replace(/\s/g, '').toUpperCase();
  if (/^\d\w{17}$/.test(code)) return `C${code}`;
  return /^\w{18}\d\d$/.test(code) ? `L${code}` : code;
}

export function CompanyFields(): ReactNode {
  return (
    <div className="fields">
      <Form.Item name="legal_name" label={names.legalName} rules={required()}>
        <Input />
      </Form.Item>
      <Form.Item name="enterprise" label={names.enterprise} extra={names.enterpriseHelp} rules={required()}>
        <Input />
      </Form.Item>
    </div>
  );
}

export function SponsorFields(): ReactNode {
  return (
    <div className="fields">
      <Form.Item name="staff" label={names.staff} extra={names.staffHelp}>
        <Select mode="tags" open={false} suffixIcon={null} tokenSeparators={[',', ' ']} />
      </Form.Item>
      <Form.Item name="backends" label={names.backends}>
        <Select mode="tags" tokenSeparators={[',', ' ']} options={[{ value: 'manual' }]} />
      </Form.Item>
    </div>
  );
}

export function ContactFields(): ReactNode {
  return (
    <Form.List name="contacts">
      {(rows, { add, remove }) => (
        <>
          {rows.map(({ key, name }) => (
            <div key={key} className="row">
              <div className="fields spacer">
                <Form.Item name={[name, 'name']} label={names.contact} rules={required()}>
                  <Input />
                </Form.Item>
                <Form.Item name={[name, 'email']} label={names.email}>
                  <Input inputMode="email" />
                </Form.Item>
                <Form.Item name={[name, 'phone']} label={names.phone}>
                  <Input type="tel" />
                </Form.Item>
              </div>
              <Button
                type="text"
                icon={<DeleteOutlined aria-hidden />}
                aria-label={common.remove}
                disabled={rows.length === 1}
                onClick={() => remove(name)}
              />
            </div>
          ))}
          <Button icon={<PlusOutlined aria-hidden />} onClick={() => add()}>
            {names.addContact}
          </Button>
        </>
      )}
    </Form.List>
  );
}
