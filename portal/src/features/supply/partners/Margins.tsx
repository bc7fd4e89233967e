/** The share of a partner's revenue that its sponsor keeps. */

import { useQuery } from '@tanstack/react-query';
import { AutoComplete, Form, Select } from 'antd';
import type { ReactNode } from 'react';
import { choices } from '@/api/choices';
import { http } from '@/api/client';
import { allPages } from '@/api/lists';
import { useAccess } from '@/api/session';
import { decimal } from '@/features/billing/currency';
import { monthAgo, monthName } from '@/features/billing/months';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { Rows } from '@/ui/DataTable';
import { DialogButton } from '@/ui/Dialog';
import { NumberField } from '@/ui/NumberField';
import { Panel } from '@/ui/Page';
import { Loaded, Notice } from '@/ui/states';

const t = texts({
  title: ["The sponsor's margin", '担保方分成'],
  about: [
    "Its share of the revenue less rebates. A pool's own margin takes precedence.",
    '占收入（扣除返利后）的比例。资源池单独设置的比例优先。',
  ],
  set: ['Set margin', '设置分成比例'],
  effect: [
    'It applies from the first day of the month. Past statements keep theirs.',
    '自所选月份的第一天起生效，以往的对账单不变。',
  ],
  margin: ['Margin', '分成比例'],
  from: ['From', '生效月份'],
  current: ['The current month', '本月'],
  by: ['Set by', '设置人'],
  none: ['No margin: the partner gets all revenue', '未设置分成，收入全部归合作伙伴'],
  saved: ['The margin is saved', '分成比例已保存'],
});

interface Values {
  percent: number;
  from?: string;
  pool?: string;
}

function Fields({ pools }: { pools: string[] }): ReactNode {
  const later = Array.from({ length: 24 }, (_, count) => monthAgo(-1 - count));
  return (
    <div className="fields">
      <NumberField name="percent" label={t.margin} required max={100} scale={6} suffix="%" />
      <Form.Item name="from" label={t.from}>
        <Select allowClear placeholder={t.current} options={choices(later, monthName)} />
      </Form.Item>
      <Form.Item name="pool" label={common.pool}>
        <AutoComplete allowClear placeholder={common.all} options={choices(pools)} />
      </Form.Item>
    </div>
  );
}

/** `pools` are offered as choices. */
export function Margins({ partner, pools }: { partner: string; pools: string[] }): ReactNode {
  const { can } = useAccess();
  const path = { partner };
  const margins = useQuery({
    queryKey: ['margins', partner],
    queryFn: () => allPages((query) => http.GET('/v1/partners/{partner}/margins', { params: { path, query } })),
  });
  const save = ({ percent, from, pool }: Values): Promise<unknown> =>
    http.POST('/v1/partners/{partner}/margins', {
      params: { path },
      body: { percent_micro: percent, from, pool: pool || undefined },
    });
  const set = can('settle') && (
    <DialogButton
      label={t.set}
      title={t.set}
      description={t.effect}
      confirm={common.save}
      done={t.saved}
      onSubmit={save}
    >
      <Fields pools={pools} />
    </DialogButton>
  );
  return (
    <Panel flush title={t.title} description={t.about} actions={set}>
      <Loaded query={margins}>
        {(rows) => (
          <Rows
            label={t.title}
            rows={rows.toReversed()}
            rowKey={(row) => `${row.from} ${row.pool ?? ''}`}
            empty={<Notice title={t.none} />}
            columns={[
              { title: t.from, cell: (row) => row.from },
              { title: common.pool, cell: (row) => row.pool ?? common.all },
              { title: t.by, secondary: true, cell: (row) => row.set_by },
              { title: t.margin, align: 'right', cell: (row) => `${decimal(row.percent_micro, 0)}%` },
            ]}
          />
        )}
      </Loaded>
    </Panel>
  );
}
