/** The part of the policy that covers admission, dormancy and the choice of the registry's voters. */

import { Form, Input, Select } from 'antd';
import type { ReactNode } from 'react';
import { choices } from '@/api/choices';
import { http, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { DialogButton } from '@/ui/Dialog';
import { duration } from '@/ui/format';
import { Facts, Panel } from '@/ui/Page';
import { Loaded } from '@/ui/states';
import { Chips } from '../parts';
import { useGovernance, type Governance } from './governance';
import { numbers, w } from './roster';

const t = texts({
  title: ['Admission, dormancy and voters', '接纳、休眠与投票者'],
  counted: ['Members whose votes count', '计入表决的成员'],
  reachable: [
    (counted: number, reachable: number) => `${counted}, of which ${reachable} reachable`,
    (counted: number, reachable: number) => `${counted} 个，其中 ${reachable} 个可达`,
  ],
  admission: ['Votes per admission', '接纳成员所需票数'],
  admissionHint: [
    'A member that is admitted with fewer votes than a decision needs is on probation for the notice period: it works, but does not vote.',
    '以少于普通决议的票数获接纳的成员，在通知期内处于考察期：可以正常工作，但不参与表决。',
  ],
  uncapped: ['As many as for any decision', '与其他决议相同'],
  atMost: [(cap: number) => `At most ${cap}`, (cap: number) => `最多 ${cap} 票`],
  now: [(need: number) => ` (now ${need})`, (need: number) => `（当前为 ${need} 票）`],
  notice: ['Notice period', '通知期'],
  noticeHint: [
    'A member that is away for this long becomes dormant, and is not counted until it returns.',
    '成员失联达到该时长后转为休眠，恢复之前不计入表决。',
  ],
  noticeNeeded: ['A limit on the votes per admission needs a notice period.', '限定接纳所需票数时，必须设置通知期。'],
  noNotice: ['None: members never become dormant', '无：成员不会休眠'],
  named: ['Preferred registry voters', '优先的注册表投票者'],
  namedHint: ['They become voters before all others. At most 7.', '这些区域优先成为投票者，最多 7 个。'],
  excluded: ['Never registry voters', '不担任注册表投票者的区域'],
  propose: ['Propose other rules', '提议修改规则'],
  vote: ['Vote for it', '投票赞成'],
});

/** In a request, 0 turns the admission cap or the notice period off. */
const OFF = 0;

const DAY_S = 86_400;
const NOTICE_PERIODS_S = [1, 3, 7, 14, 30, 60, 90, 180, 365].map((days) => days * DAY_S);
const NAMED_VOTERS_MAX = 7;

function noticeLabel(seconds: number | null | undefined): string {
  return seconds ? duration(seconds * 1000) : t.noNotice;
}

function ProposeRules({ governance }: { governance: Governance }): ReactNode {
  const { rules, members, need } = governance;
  const regions = choices(members.map(({ region }) => region));
  const caps = numbers(1, 64).map(({ value }) => ({ value, label: t.atMost(value) }));

  // The CLI can set any period, so the current one may not be among the usual ones.
  const currentNotice = rules.notice_period_s ?? OFF;
  const periods = [...new Set([OFF, currentNotice, ...NOTICE_PERIODS_S])].sort((a, b) => a - b);

  return (
    <DialogButton<Schema['RulesChange'], unknown>
      label={t.propose}
      title={t.propose}
      description={w.votesNeeded(need)}
      confirm={t.vote}
      done={w.voted}
      initialValues={{ ...rules, admission_cap: rules.admission_cap ?? OFF, notice_period_s: currentNotice }}
      onSubmit={(body) => http.PATCH('/v1/governance/rules', { body })}
    >
      <Form.Item name="admission_cap" label={t.admission} extra={t.admissionHint}>
        <Select options={[{ value: OFF, label: t.uncapped }, ...caps]} />
      </Form.Item>
      <Form.Item
        name="notice_period_s"
        label={t.notice}
        extra={t.noticeHint}
        dependencies={['admission_cap']}
        rules={[
          (form) => ({ type: 'number', min: form.getFieldValue('admission_cap') ? 1 : OFF, message: t.noticeNeeded }),
        ]}
      >
        <Select options={periods.map((value) => ({ value, label: noticeLabel(value) }))} />
      </Form.Item>
      <Form.Item name="named_voters" label={t.named} extra={t.namedHint}>
        <Select mode="multiple" maxCount={NAMED_VOTERS_MAX} options={regions} />
      </Form.Item>
      <Form.Item name="excluded_voters" label={t.excluded}>
        <Select mode="multiple" options={regions} />
      </Form.Item>
      <Form.Item name="reason" label={common.reason}>
        <Input maxLength={400} />
      </Form.Item>
    </DialogButton>
  );
}

function CurrentRules({ governance }: { governance: Governance }): ReactNode {
  const { can } = useAccess();
  const { rules, counted, reachable, admission_need } = governance;
  const cap = rules.admission_cap ? t.atMost(rules.admission_cap) : t.uncapped;

  return (
    <Panel title={t.title} actions={can('members') && <ProposeRules governance={governance} />}>
      <Facts
        items={[
          [t.counted, t.reachable(counted, reachable)],
          [t.admission, cap + t.now(admission_need)],
          [t.notice, noticeLabel(rules.notice_period_s)],
          [t.named, <Chips names={rules.named_voters} />],
          [t.excluded, <Chips names={rules.excluded_voters} />],
        ]}
      />
    </Panel>
  );
}

export function Rules(): ReactNode {
  return <Loaded query={useGovernance()}>{(governance) => <CurrentRules governance={governance} />}</Loaded>;
}
