/** The columns and the dialog for the quota of a project or of another region. */

import { useQuery } from '@tanstack/react-query';
import { useState, type ReactNode } from 'react';
import { body, http, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import type { Column } from '@/ui/DataTable';
import { DialogButton } from '@/ui/Dialog';
import { bytes, milli, MISSING, number } from '@/ui/format';
import { NumberField } from '@/ui/NumberField';
import { Facts, Meter } from '@/ui/Page';
import { IN_ROW } from '@/ui/rowActions';
import { IN_PROJECTS } from './permissions';

const t = texts({
  open_tasks: ['Open tasks', '未结束任务'],
  running_tasks: ['Running tasks', '运行中任务'],
  cpu_milli: ['Cores', '核数'],
  chip_milli: ['Chips', '芯片数'],
  stored_bytes: ['Stored data', '存储量'],
  weight: ['Weight', '权重'],
  weightHint: ['Its share when capacity is short.', '算力紧张时按权重分配。'],
  unlimited: ['No limit', '不限'],
  edit: ['Set quota', '设置配额'],
  title: [(name: string) => `Quota of ${name}`, (name: string) => `${name} 的配额`],
  effect: [
    'It applies at once, and never stops a run or deletes data. An empty field means no limit.',
    '立即生效，但不会终止运行或删除数据。留空表示不限。',
  ],
  saved: ['The quota is saved', '配额已保存'],
});

type Quota = Schema['QuotaView'];

export interface Subject {
  kind: 'project' | 'region';
  name: string;
}

/** `unit` is how many of the API's units make one of the form's. */
const LIMITS = [
  { key: 'open_tasks', unit: 1, format: number },
  { key: 'running_tasks', unit: 1, format: number },
  { key: 'cpu_milli', unit: 1000, format: milli },
  { key: 'chip_milli', unit: 1000, format: milli },
  { key: 'stored_bytes', unit: 2 ** 30, format: bytes, suffix: 'GiB' },
] as const;

type Limit = (typeof LIMITS)[number];

function limitsOf(kind: Subject['kind']): Limit[] {
  return LIMITS.filter(({ key }) => kind === 'project' || key !== 'open_tasks');
}

/** The cells of a row share this query. The list of quotas would lack the use of those without limits. */
function useQuota({ kind, name }: Subject): Quota | undefined {
  const { can } = useAccess();
  const read = (): Promise<Quota> =>
    kind === 'project'
      ? body(http.GET('/v1/quotas/projects/{project}', { params: { path: { project: name } } }))
      : body(http.GET('/v1/quotas/partners/{member}', { params: { path: { member: name } } }));
  const enabled = kind === 'region' || can('quotas') || IN_PROJECTS.some((permission) => can(permission, name));
  return useQuery({ queryKey: ['quota', kind, name], queryFn: read, enabled, refetchInterval: 15_000 }).data;
}

function Use({ subject, limit: { key, format } }: { subject: Subject; limit: Limit }): ReactNode {
  const { used, limit } = useQuota(subject)?.[key] ?? {};
  if (used === undefined) return MISSING;
  if (limit == null) return format(used);
  const share = limit ? used / limit : 1;
  return (
    <span className="limit">
      <span>
        {format(used)} <span className="muted">/ {format(limit)}</span>
      </span>
      <Meter share={share} label={t[key]} tone={share >= 1 ? 'danger' : share >= 0.8 ? 'warning' : 'accent'} />
    </span>
  );
}

function Weight(subject: Subject): ReactNode {
  return number(useQuota(subject)?.weight);
}

export function quotaColumns<Row extends { name: string }>(kind: Subject['kind']): Column<Row>[] {
  const use = (limit: Limit): Column<Row> => ({
    title: t[limit.key],
    align: 'right',
    cell: ({ name }) => <Use subject={{ kind, name }} limit={limit} />,
  });
  return [
    ...limitsOf(kind).map(use),
    { title: t.weight, align: 'right', cell: ({ name }) => <Weight kind={kind} name={name} /> },
  ];
}

export function QuotaFacts(subject: Subject): ReactNode {
  const uses = limitsOf(subject.kind).map((limit) => [t[limit.key], <Use subject={subject} limit={limit} />] as const);
  return <Facts items={[...uses, [t.weight, <Weight {...subject} />]]} />;
}

export function SetQuota({ kind, name, inRow = true }: Subject & { inRow?: boolean }): ReactNode {
  const quota = useQuota({ kind, name });
  const [initial, setInitial] = useState<Schema['QuotaChange']>({});
  const limits = limitsOf(kind);
  const open = (): void => {
    const shown = limits.map(({ key, unit }) => [key, quota?.[key]?.limit == null ? null : quota[key].limit / unit]);
    setInitial({ weight: quota?.weight, ...Object.fromEntries(shown) });
  };
  const save = (values: Schema['QuotaChange']): Promise<unknown> => {
    const change: Schema['QuotaChange'] = {};
    for (const { key, unit } of [...limits, { key: 'weight', unit: 1 } as const]) {
      const value = values[key] ?? null;
      if (value !== initial[key]) change[key] = value === null ? null : Math.round(value * unit);
    }
    return kind === 'project'
      ? http.PATCH('/v1/quotas/projects/{project}', { params: { path: { project: name } }, body: change })
      : http.PATCH('/v1/quotas/partners/{member}', { params: { path: { member: name } }, body: change });
  };
  return (
    <DialogButton
      label={t.edit}
      title={t.title(name)}
      description={t.effect}
      confirm={common.save}
      button={{ ...(inRow && IN_ROW), disabled: !quota, onClickCapture: open }}
      initialValues={initial}
      done={t.saved}
      onSubmit={save}
    >
      <div className="fields">
        {limits.map((limit) => (
          <NumberField
            key={limit.key}
            name={limit.key}
            label={t[limit.key]}
            decimals={limit.unit === 1 ? 0 : undefined}
            placeholder={t.unlimited}
            suffix={'suffix' in limit ? limit.suffix : undefined}
          />
        ))}
        <NumberField
          name="weight"
          label={t.weight}
          extra={t.weightHint}
          min={1}
          max={10_000}
          decimals={0}
          placeholder="1"
        />
      </div>
    </DialogButton>
  );
}
