/** The form's fields for what a task needs, and where it may run. */

import { Input, Select } from 'antd';
import { useState, type ReactNode } from 'react';
import { useCurrencies } from '@/api/choices';
import { usePools } from '@/api/lists';
import { useAccess } from '@/api/session';
import { useNames } from '@/features/resources/codes';
import { offersOf, priceRange, startOf } from '@/features/resources/offers';
import { labels, texts } from '@/i18n';
import { milli as chipCount } from '@/ui/format';
import { NumberInput } from '@/ui/NumberField';
import { problemOf, type Entered } from '@/ui/numbers';
import { useMembers, useRegions } from '../choices';
import { Field, ListField, SelectField, TextField, useEditor, useTyped } from './fields';
import type { Kind } from './kinds';
import { withoutIndices } from './sweeps';

const t = texts({
  perServer: ['For each server.', '每台服务器的申请量。'],
  byChips: [
    'For each server. Amounts that you leave empty are in proportion to the chips, and the offer shows them.',
    '每台服务器的申请量。留空的项按加速卡数量等比例分配，具体数值见报价。',
  ],
  automatic: ['Automatic', '自动'],
  terms: [
    (price: string, free: string) => `${price} / h · ${free} free`,
    (price: string, free: string) => `${price} / 小时 · 空闲 ${free}`,
  ],
  limitHint: ['Such as 90m, 12h or 14d.', '例如 90m、12h 或 14d。'],
  cpu: ['Cores', 'CPU 核数'],
  memory: ['Memory', '内存'],
  storage: ['Scratch storage', '临时存储'],
  chip: ['Chip', '加速卡'],
  noChip: ['None', '不使用'],
  anyOf: [(kind: string) => `Any ${kind}`, (kind: string) => `任意 ${kind}`],
  chips: ['Number of chips', '加速卡数量'],
  ranks: ['Servers', '服务器数量'],
  objective: ['Prefer', '调度目标'],
  capacity: ['Capacity', '算力类型'],
  start: ['Start', '启动时间'],
  startHint: [
    'now, best, or a time such as 2027-01-31T22:00+08:00.',
    'now（立即）、best（最优时段），或具体时间，例如 2027-01-31T22:00+08:00。',
  ],
  regions: ['Only in these regions', '仅限区域'],
  excluded: ['Not in these regions', '排除区域'],
  residency: ['Data residency', '数据驻留范围'],
  any: ['Any', '不限'],
  none: ['None', '无'],
  filter: ['Identifier filter', '算力标识筛选条件'],
  maxRuntime: ['Time limit of a run', '单次运行时限'],
  sweep: ['Sweep over values', '遍历参数'],
  sweepHint: [
    'One parameter on each line. Every combination runs, with its value in place of {lr} in the script.',
    '每行一个参数。每种组合各运行一次，脚本中的 {lr} 将替换为相应的值。',
  ],
  array: ['Sweep over indexes', '任务数组'],
  arrayHint: [
    'Such as 0-3. Each run gets its index in $CAUSEWAY_ARRAY_INDEX.',
    '例如 0-3。每次运行可从 $CAUSEWAY_ARRAY_INDEX 读取序号。',
  ],
  concurrency: ['Runs at a time', '同时运行数'],
  deadline: ['Deadline after submission', '提交后的完成期限'],
  priority: ['Priority, 0 to 100', '优先级（0 至 100）'],
  attempts: ['Attempts', '最多尝试次数'],
  notify: ['Notify', '通知对象'],
  notifyHint: ['Mail addresses, or secrets with the URL of a chat robot.', '邮箱地址，或保存群机器人地址的密钥。'],
  budget: ['Budget', '预算'],
  currency: ['Currency of the budget', '预算币种'],
});

/** The chip kinds whose code is cut to three letters. */
const kindLabel = labels({ FPG: ['FPGA', 'FPGA'], ASC: ['ASIC', 'ASIC'] });

/** The names under which `resources` can have chips. */
export const CHIP_KEYS = ['gpus', 'accelerators', 'chips'];

const objectiveLabel = labels({
  balanced: ['A balance', '综合均衡'],
  cost: ['The lowest cost', '费用最低'],
  start: ['The earliest start', '最快启动'],
  carbon: ['The least carbon', '碳排放最低'],
});

const capacityLabel = labels({
  guaranteed: ['Guaranteed', '保障型'],
  spot: ['Spot: cheaper, may be preempted', '抢占式：价格更低，可能被收回'],
  auto: ['Spot where that is safe', '条件允许时使用抢占式'],
});

/** A decimal that the document has as an integer of smaller units. */
function DecimalField(props: {
  field: string;
  label: string;
  placeholder: string;
  decimals: number;
  disabled?: boolean;
  stored: string;
  onChange: (value: number | string | undefined) => void;
}): ReactNode {
  const rules = { scale: props.decimals };
  const value = /^\d+$/.test(props.stored) ? Number(props.stored) : props.stored.trim() || null;
  // Other text stays text, by a space at its end, for the node to refuse.
  const change = (next: Entered): void => props.onChange(typeof next === 'string' ? `${next} ` : (next ?? undefined));

  return (
    <Field field={props.field} label={props.label} error={problemOf(value, rules)}>
      {(control) => (
        <NumberInput
          {...control}
          rules={rules}
          disabled={props.disabled}
          placeholder={props.placeholder}
          value={value}
          onChange={change}
        />
      )}
    </Field>
  );
}

function Chips(): ReactNode {
  const { draft, edit, set } = useEditor();
  const chipName = useNames('chips');
  const pools = usePools().data ?? [];
  const [classes, offers] = [pools.flatMap((pool) => pool.classes), offersOf(pools)];
  const key = CHIP_KEYS.find((name) => draft.keys(['resources', name]).length > 0) ?? 'chips';
  const [model = '', kind = '', count = '', milli = ''] = ['model', 'kind', 'count', 'milli'].map((name) =>
    draft.string(['resources', key, name]),
  );
  const offered = (own: string, all: (string | null | undefined)[]): string[] =>
    [...new Set([own, ...all])].filter((code): code is string => Boolean(code)).sort();
  const options = [
    ...offered(
      kind,
      classes.map((one) => one.chip_kind),
    ).map((code) => ({ value: `kind ${code}`, label: t.anyOf(kindLabel(code)) })),
    ...offered(
      model,
      classes.map((one) => one.chip_model),
    ).map((code) => ({ value: `model ${code}`, label: chipName(code) })),
  ];
  const choose = (choice?: string): void => {
    const [by = '', code] = choice?.split(' ') ?? [];
    const amount = milli ? { milli: Number(milli) || 1000 } : { count: Number(count) || 1 };
    set(`resources.${key}`, choice ? { [by]: code, ...amount } : undefined);
  };
  const resize = (thousandths: number | string | undefined): void => {
    const isWhole = typeof thousandths === 'number' && thousandths % 1000 === 0;
    edit((before) =>
      before
        .with(['resources', key, 'count'], isWhole ? thousandths / 1000 : undefined)
        .with(['resources', key, 'milli'], isWhole ? undefined : thousandths),
    );
  };
  return (
    <>
      <Field field="resources.chips.model" label={t.chip}>
        {(control) => (
          <Select<string>
            {...control}
            allowClear
            popupMatchSelectWidth={false}
            placeholder={t.noChip}
            options={options}
            optionRender={({ label, value }) => (
              <span className="two-lines">
                {label}
                {offers
                  .filter((offer) => `model ${offer.model}` === value)
                  .map((offer) => (
                    <small key={offer.key} className="muted">
                      {t.terms(priceRange(offer.prices, offer.currency), chipCount(offer.freeMilli))} · {startOf(offer)}
                    </small>
                  ))}
              </span>
            )}
            value={model ? `model ${model}` : kind ? `kind ${kind}` : undefined}
            onChange={choose}
          />
        )}
      </Field>
      <DecimalField
        field={milli ? 'resources.chips.milli' : 'resources.chips.count'}
        label={t.chips}
        placeholder=""
        decimals={3}
        disabled={!model && !kind}
        stored={milli || (/^\d+$/.test(count) ? `${count}000` : count)}
        onChange={resize}
      />
    </>
  );
}

export function ChipsAndTime({ kind }: { kind: Kind }): ReactNode {
  const { draft } = useEditor();
  // As in `gpus: "A100:2"`.
  const short = CHIP_KEYS.find((key) => draft.string(['resources', key]));
  const limit = kind === 'workspace' ? '7d' : '1h';
  return (
    <div className="task-fields">
      {short ? <TextField field={`resources.${short}`} label={t.chip} /> : <Chips />}
      {kind !== 'service' && (
        <TextField numeric field="max_runtime" label={t.maxRuntime} placeholder={limit} hint={t.limitHint} />
      )}
    </div>
  );
}

export function ServerSize({ kind }: { kind: Kind }): ReactNode {
  const { draft } = useEditor();
  const hasChips = draft.keys(['resources']).some((key) => CHIP_KEYS.includes(`${key}`));
  const isWorkspace = kind === 'workspace';
  const fallback = (amount: string): string => (hasChips ? t.automatic : amount);
  return (
    <>
      <small className="muted">{hasChips ? t.byChips : t.perServer}</small>
      <div className="task-fields">
        <TextField numeric field="resources.cpu" label={t.cpu} placeholder={fallback('1')} />
        <TextField
          numeric
          field="resources.memory"
          label={t.memory}
          placeholder={fallback(isWorkspace ? '2 GiB' : '256 MiB')}
        />
        <TextField numeric field="resources.storage" label={t.storage} placeholder={fallback('1 GiB')} />
        {!isWorkspace && <TextField numeric field="ranks" label={t.ranks} placeholder="1" />}
      </div>
    </>
  );
}

function Budget(): ReactNode {
  const { draft, set } = useEditor();
  const currencies = useCurrencies();
  const [stored, currency] = [draft.string(['budget', 'amount_minor']), draft.string(['budget', 'currency'])];
  const change = (amount: number | string | undefined): void =>
    set(
      'budget',
      amount === undefined ? undefined : { amount_minor: amount, currency: currency || (currencies[0] ?? '') },
    );
  return (
    <>
      <DecimalField
        field="budget.amount_minor"
        label={t.budget}
        placeholder={t.none}
        decimals={2}
        stored={stored}
        onChange={change}
      />
      {stored && (
        <SelectField
          field="budget.currency"
          label={t.currency}
          options={currencies.map((value) => ({ value, label: value }))}
        />
      )}
    </>
  );
}

function Sweep(): ReactNode {
  const { draft, edit } = useEditor();
  const linesOf = (text: string): string[] => text.split('\n').flatMap((line) => line.trim() || []);
  const stored = draft.string(['sweep']) || draft.strings(['sweep']).join('\n');
  const [text, setText] = useTyped(stored, (typed) => linesOf(typed).join('\n'));
  const type = (typed: string): void => {
    setText(typed);
    edit((before) => withoutIndices(before.with(['sweep'], typed.trim() ? linesOf(typed) : undefined)));
  };
  return (
    <Field field="sweep" label={t.sweep} hint={t.sweepHint}>
      {(control) => (
        <Input.TextArea
          {...control}
          className="code-input grows"
          spellCheck={false}
          rows={1}
          placeholder="lr=0.1,0.01"
          value={text}
          onChange={(event) => type(event.target.value)}
        />
      )}
    </Field>
  );
}

export function TaskLimits(): ReactNode {
  const { draft } = useEditor();
  // As in `array: 0-9%2`.
  const isShort = draft.string(['array']) !== '';
  const indexes = draft.keys(['array']).length > 0 ? 'array.indices' : 'array';
  return (
    <>
      <Sweep />
      <div className="task-fields">
        <TextField field={indexes} label={t.array} placeholder={t.none} hint={t.arrayHint} />
        {!isShort && <TextField numeric field="array.concurrency" label={t.concurrency} placeholder={t.automatic} />}
        <TextField field="start" label={t.start} placeholder="now" hint={t.startHint} />
        <TextField numeric field="deadline" label={t.deadline} placeholder={t.none} />
        <TextField numeric field="retry.max_attempts" label={t.attempts} placeholder="3" />
        <Budget />
        <ListField field="notify.to" label={t.notify} hint={t.notifyHint} placeholder={t.none} options={[]} />
      </div>
    </>
  );
}

export function Constraints(): ReactNode {
  const { draft } = useEditor();
  const { can } = useAccess();
  // Once shown, it stays while it is emptied and typed again.
  const [showsFilter] = useState(can('identifiers') || draft.string(['placement', 'filter']) !== '');
  const regions = useRegions();
  const countries = [...new Set(useMembers().data?.map((member) => member.country))].sort();
  const objectives = ['balanced', 'cost', 'start', 'carbon'].map((value) => ({ value, label: objectiveLabel(value) }));
  return (
    <div className="task-fields">
      <SelectField
        field="objective"
        label={t.objective}
        placeholder={objectiveLabel('balanced')}
        options={objectives}
      />
      <SelectField
        field="capacity"
        label={t.capacity}
        placeholder={capacityLabel('guaranteed')}
        options={['guaranteed', 'spot', 'auto'].map((value) => ({ value, label: capacityLabel(value) }))}
      />
      <ListField field="placement.regions" label={t.regions} placeholder={t.any} options={regions} />
      <ListField field="placement.exclude_regions" label={t.excluded} placeholder={t.none} options={regions} />
      <ListField field="placement.residency" label={t.residency} placeholder={t.any} options={countries} />
      {showsFilter && <TextField field="placement.filter" label={t.filter} placeholder={t.none} />}
      <TextField numeric field="priority" label={t.priority} placeholder="50" />
    </div>
  );
}
