/** Credits all runs that were charged during an incident, after a preview. */

import { useMutation } from '@tanstack/react-query';
import { Alert, Button, Checkbox, Form, Input, Select } from 'antd';
import type { ReactNode } from 'react';
import { choices, useRegionNames } from '@/api/choices';
import { body, http, type Schema } from '@/api/client';
import { usePools } from '@/api/lists';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { DialogButton } from '@/ui/Dialog';
import { number } from '@/ui/format';
import { required } from '@/ui/forms';
import { NumberField } from '@/ui/NumberField';
import { Facts } from '@/ui/Page';
import { ErrorAlert } from '@/ui/states';
import { Totals } from '../amounts';
import { w } from '../words';
import { NoteField } from './decisions';

const t = texts({
  title: ['Credit an incident', '故障补偿'],
  about: [
    "Each run that was charged in this time gets back the incident's share of its charge. Times are in your time zone.",
    '对该时段内计费的每次运行，按故障时长所占比例减免费用。时间按你所在的时区填写。',
  ],
  from: ['From', '开始时间'],
  until: ['Until', '结束时间'],
  percent: ['Part that is credited', '减免比例'],
  whole: ['Credit the whole charge of each run', '按每次运行的全部费用减免'],
  preview: ['Preview', '预览'],
  runs: ['Runs', '运行次数'],
  repeated: ['Of which credited before', '其中此前已减免'],
  estimate: ['Estimated credit, before tax', '预计减免（不含税）'],
  apply: ['Approve these credit notes', '批准这些减免'],
  done: ['The credit notes are approved.', '减免已批准。'],
});

type Incident = Schema['IncidentCredit'];

interface Preview extends Pick<Schema['IncidentCreditView'], 'items' | 'repeated' | 'totals'> {
  incident: Incident;
}

async function preview({ from, until, ...values }: Incident): Promise<Preview> {
  const incident = { ...values, from: new Date(from).toISOString(), until: new Date(until).toISOString() };
  return { incident, ...(await body(http.POST('/v1/credit-notes', { body: { ...incident, dry_run: true } }))) };
}

function Review({ incident, items, repeated, totals = {} }: Preview): ReactNode {
  const apply = useMutation({ mutationFn: () => http.POST('/v1/credit-notes', { body: incident }) });
  return (
    <div className="stack dialog">
      <ErrorAlert error={apply.error} />
      <Facts
        items={[
          [t.runs, number(items.length)],
          [t.repeated, repeated > 0 && number(repeated)],
          [
            t.estimate,
            <Totals totals={Object.entries(totals).map(([currency, amount_micro]) => ({ currency, amount_micro }))} />,
          ],
        ]}
      />
      {apply.isSuccess ? (
        <Alert type="success" showIcon title={t.done} />
      ) : (
        <Button
          type="primary"
          disabled={items.length === repeated}
          loading={apply.isPending}
          onClick={() => apply.mutate()}
        >
          {t.apply}
        </Button>
      )}
    </div>
  );
}

function Fields(): ReactNode {
  const { region } = useAccess();
  const pools = usePools().data?.filter((pool) => pool.region === region) ?? [];
  return (
    <>
      <div className="fields">
        <Form.Item name="from" label={t.from} rules={required()}>
          <Input type="datetime-local" max="9999-12-31T23:59" />
        </Form.Item>
        <Form.Item name="until" label={t.until} rules={required()}>
          <Input type="datetime-local" max="9999-12-31T23:59" />
        </Form.Item>
        <Form.Item name="pool" label={common.pool}>
          <Select allowClear showSearch placeholder={common.all} options={choices(pools.map(({ name }) => name))} />
        </Form.Item>
        <Form.Item name="partner" label={w.buyer}>
          <Select allowClear showSearch placeholder={common.all} options={choices(useRegionNames())} />
        </Form.Item>
        <NumberField name="percent" label={t.percent} required max={100} suffix="%" />
      </div>
      <Form.Item name="whole_runs" valuePropName="checked">
        <Checkbox>{t.whole}</Checkbox>
      </Form.Item>
      <NoteField label={common.reason} />
    </>
  );
}

export function CreditIncident(): ReactNode {
  return (
    <DialogButton<Incident, Preview>
      label={t.title}
      title={t.title}
      description={t.about}
      confirm={t.preview}
      initialValues={{ percent: 100 }}
      onSubmit={preview}
      result={(found) => <Review {...found} />}
    >
      <Fields />
    </DialogButton>
  );
}
