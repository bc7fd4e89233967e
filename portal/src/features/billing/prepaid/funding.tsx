/** The dialogs that pay money into a prepaid account and set its credit limit. */

import { Checkbox, Form, Input } from 'antd';
import type { ReactNode } from 'react';
import { useCurrencies } from '@/api/choices';
import { http, type Schema } from '@/api/client';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { DialogButton } from '@/ui/Dialog';
import { required } from '@/ui/forms';
import { NumberField } from '@/ui/NumberField';
import { IN_ROW } from '@/ui/rowActions';
import { AmountField } from '../amounts';
import { CurrencyField } from '../CurrencyField';
import { w } from '../words';
import { HolderField, holderKey, holderOf } from './holder';

const t = texts({
  topUp: ['Top up', '充值'],
  topUpEffect: [
    "A region's top-up is signed as a payment from it, which only a payment back undoes. For a project, a negative amount takes money out.",
    '区域的充值将签名登记为该区域的付款，只能通过反向付款冲销。对于项目，填写负数表示扣回。',
  ],
  reference: ['Reference', '流水号'],
  once: ['A reference counts once.', '同一流水号只计一次。'],
  limit: ['Set credit limit', '设置信用额度'],
  limitEffect: [
    'Work that the account does not cover is declined, and running work is stopped. Unpaid invoices count, so set a high limit first and check the balance.',
    '账户无法支付的任务将被拒绝，运行中的任务将被停止。未付账单也会计入，建议先设置较高的额度并核对余额。',
  ],
  credit: ['Credit limit', '信用额度'],
  advance: ['0 requires payment in advance.', '填 0 表示必须预付。'],
  unlimited: ['No limit: nothing is declined or stopped', '不限额度：不拒绝也不停止任何任务'],
  notice: ['Notice before runs are stopped', '停止任务前的通知期'],
  hours: ['hours', '小时'],
  unchanged: ['Unchanged; at first 72', '保持不变；默认 72'],
  recorded: ['The amount is recorded', '金额已入账'],
  limitSaved: ['The credit limit is saved', '信用额度已保存'],
});

type Account = Schema['PrepaidView'];

interface Values {
  holder: string;
  currency: string;
  amount: number;
}

/** With `account`, the button is for its row. */
interface Props {
  account?: Account;
  project?: string;
}

function useInitial({ account, project }: Props): Partial<Values> {
  const [currency] = useCurrencies();
  if (account) return { holder: holderKey(account), currency: account.currency };
  return { holder: project && holderKey({ kind: 'project', holder: project }), currency };
}

function AccountFields({ account, project }: Props): ReactNode {
  return (
    <div className="fields">
      <HolderField fixed={Boolean(account ?? project)} />
      <CurrencyField />
    </div>
  );
}

export function TopUp(props: Props): ReactNode {
  const save = ({ holder, currency, amount, reference }: Values & { reference: string }): Promise<unknown> =>
    http.POST('/v1/prepaid:top-up', {
      body: { ...holderOf(holder), currency, amount_micro: amount, reference: reference.trim() },
    });
  return (
    <DialogButton
      label={t.topUp}
      title={t.topUp}
      description={t.topUpEffect}
      button={props.account && IN_ROW}
      initialValues={useInitial(props)}
      done={t.recorded}
      onSubmit={save}
    >
      <AccountFields {...props} />
      <AmountField label={w.amount} signed />
      <Form.Item name="reference" label={t.reference} extra={t.once} rules={required()}>
        <Input maxLength={128} autoComplete="off" />
      </Form.Item>
    </DialogButton>
  );
}

function LimitFields(): ReactNode {
  const unlimited = Form.useWatch<boolean | undefined>('unlimited');
  return (
    <>
      <Form.Item name="unlimited" valuePropName="checked">
        <Checkbox>{t.unlimited}</Checkbox>
      </Form.Item>
      {!unlimited && (
        <div className="fields">
          <AmountField label={t.credit} extra={t.advance} />
          <NumberField name="hours" label={t.notice} suffix={t.hours} placeholder={t.unchanged} />
        </div>
      )}
    </>
  );
}

export function SetLimit(props: Props): ReactNode {
  const { account } = props;
  const save = (values: Values & { unlimited?: boolean; hours?: number | null }): Promise<unknown> =>
    http.POST('/v1/prepaid:limit', {
      body: {
        ...holderOf(values.holder),
        currency: values.currency,
        credit_limit_micro: values.unlimited ? null : values.amount,
        notice_s: values.hours == null ? undefined : Math.round(values.hours * 3600),
      },
    });
  const limit = account?.credit_limit_micro;
  return (
    <DialogButton
      label={t.limit}
      title={t.limit}
      description={t.limitEffect}
      confirm={common.save}
      button={account && IN_ROW}
      initialValues={{
        ...useInitial(props),
        amount: limit ?? undefined,
        hours: account && account.notice_s / 3600,
      }}
      done={t.limitSaved}
      onSubmit={save}
    >
      <AccountFields {...props} />
      <LimitFields />
    </DialogButton>
  );
}
