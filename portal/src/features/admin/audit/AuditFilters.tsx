/** The filters of the audit log. They are named like the API's parameters. */

import { FilterOutlined } from '@ant-design/icons';
import { Button, Input } from 'antd';
import dayjs from 'dayjs';
import { useState, type ReactNode } from 'react';
import { choices, useProjectNames } from '@/api/choices';
import type { Schema } from '@/api/client';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { SearchFilter, SelectFilter } from '@/ui/filters';
import { useQueryParams } from '@/ui/url';
import '../admin.css';
import { outcomes, w } from './words';

const t = texts({
  user: ['Exact user name', '完整用户名'],
  more: ['More filters', '更多筛选'],
  clear: ['Clear', '清除'],
  since: ['From', '开始时间'],
  until: ['Until', '结束时间'],
  route: ['Path starts with', '路径前缀'],
});

const FURTHER = ['since', 'until', 'route', 'address', 'token_id', 'trace_id'] as const;
const TEXTS = ['principal', 'project', ...FURTHER] as const;

export type AuditFilter = Partial<Record<(typeof TEXTS)[number], string>> & { outcome?: Schema['AuditOutcome'] };

/** Has only the filters that are set. */
export function useAuditFilter(): AuditFilter {
  const [params] = useQueryParams();
  const all = [...TEXTS.map((name) => [name, params[name]?.trim()]), ['outcome', outcomes.parse(params.outcome)]];
  return Object.fromEntries(all.filter(([, value]) => value));
}

/** Applies on Enter or on leaving the field, because the node refuses half an address or time. */
function Field({
  name,
  label,
  placeholder,
}: {
  name: (typeof FURTHER)[number];
  label: string;
  placeholder?: string;
}): ReactNode {
  const [params, change] = useQueryParams();
  const [draft, setDraft] = useState<string>();
  const isTime = name === 'since' || name === 'until';
  const value = params[name] ?? '';
  const apply = (): void => {
    if (draft !== undefined) change({ [name]: isTime && draft ? dayjs(draft).toJSON() : draft });
    setDraft(undefined);
  };
  return (
    <label>
      <small className="muted">{label}</small>
      <Input
        type={isTime ? 'datetime-local' : 'text'}
        placeholder={placeholder}
        value={draft ?? (isTime && value ? dayjs(value).format('YYYY-MM-DDTHH:mm') : value)}
        onChange={(event) => setDraft(event.target.value)}
        onPressEnter={apply}
        onBlur={apply}
      />
    </label>
  );
}

export function AuditFilters(): ReactNode {
  const [, change] = useQueryParams();
  const filter = useAuditFilter();
  const [open, setOpen] = useState(FURTHER.some((name) => name in filter));
  const set = Object.keys(filter);
  return (
    <>
      <div className="toolbar">
        <SearchFilter name="principal" label={t.user} />
        <SelectFilter name="outcome" label={w.outcome} options={outcomes.options()} />
        <SelectFilter name="project" label={common.project} options={choices(useProjectNames())} />
        <Button icon={<FilterOutlined aria-hidden />} aria-expanded={open} onClick={() => setOpen(!open)}>
          {t.more}
        </Button>
        {set.length > 0 && (
          <Button type="text" onClick={() => change(Object.fromEntries(set.map((name) => [name, null])))}>
            {t.clear}
          </Button>
        )}
      </div>
      {open && (
        <div className="fields more-filters">
          <Field name="since" label={t.since} />
          <Field name="until" label={t.until} />
          <Field name="route" label={t.route} placeholder="/v1/grants" />
          <Field name="address" label={w.address} />
          <Field name="token_id" label={w.token} />
          <Field name="trace_id" label={w.trace} />
        </div>
      )}
    </>
  );
}
