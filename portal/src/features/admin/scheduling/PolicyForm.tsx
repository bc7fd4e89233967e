/** The controls of the scheduling policy. */

import { Select, Slider } from 'antd';
import type { ReactNode } from 'react';
import { choices, useRegionNames } from '@/api/choices';
import { useAccess } from '@/api/session';
import { pick, texts } from '@/i18n';
import { common } from '@/i18n/common';
import { NumberInput } from '@/ui/NumberField';
import { problemOf } from '@/ui/numbers';
import { Panel } from '@/ui/Page';
import { useMembers } from '../members/roster';
import { differences, SETTINGS, settingName, valueOf, WEIGHTS, type Key, type Policy, type Value } from './settings';

const t = texts({
  ranking: ['How providers are ranked', '服务方排序'],
  rankingAbout: [
    "For this region's own tasks. Each weight is from 0 to 1,000, and counts relative to the others.",
    '适用于本区域提交的任务。各项权重为 0 至 1,000，按相对大小起作用。',
  ],
  served: ['Who is served', '服务对象'],
  servedAbout: [
    "Which regions may run tasks here. This region's own are always accepted.",
    '哪些区域可以在本区域运行任务。本区域自己的任务始终接收。',
  ],
  limits: ['Limits', '限制'],
  limitsAbout: [
    'For tasks that run here. Runs that have started continue.',
    '适用于在本区域运行的任务，已开始的运行不受影响。',
  ],
});

/** What is in the number fields that have no valid number. */
export type Invalid = Partial<Record<Key, string | null>>;

interface Props {
  /** The policy that applies, to mark what differs from it. */
  current: Policy;
  draft: Policy;
  invalid: Invalid;
  onChange: (key: Key, value: Value) => void;
  onInvalid: (key: Key, text: string | null) => void;
}

function Amount({
  setting,
  draft,
  invalid,
  onChange,
  onInvalid,
}: Omit<Props, 'current'> & { setting: Key }): ReactNode {
  const { range: [min, max] = [0, 1000], unit: [name, size] = [undefined, 1] } = SETTINGS[setting];
  // A finer step than the policy's own unit would be rounded away.
  const rules = { min: min / size, max: max / size, decimals: Math.min(6, Math.floor(Math.log10(size))) };

  const text = invalid[setting];
  const value = text === undefined ? Number((Number(valueOf(draft, setting)) / size).toFixed(6)) : text;
  const problem = value === null ? common.required : problemOf(value, rules);

  return (
    <div>
      <NumberInput
        id={setting}
        rules={rules}
        suffix={name && pick(name)}
        status={problem ? 'error' : undefined}
        aria-invalid={Boolean(problem)}
        value={value}
        onChange={(next) =>
          typeof next === 'number' ? onChange(setting, Math.round(next * size)) : onInvalid(setting, next)
        }
      />
      {problem && (
        <small className="field-problems" role="alert">
          {problem}
        </small>
      )}
    </div>
  );
}

export function PolicyForm({ current, ...props }: Props): ReactNode {
  const { draft, onChange } = props;
  const { region } = useAccess();
  const regions = useRegionNames().filter((name) => name !== region);
  const countries = useMembers().data?.map(({ country }) => country) ?? [];
  const edited = differences(current, draft);

  const label = (key: Key): ReactNode => (
    <label htmlFor={key} className={edited.includes(key) ? 'edited' : undefined}>
      {settingName(key)}
    </label>
  );
  const about = (key: Key): ReactNode => <small className="muted">{pick(SETTINGS[key].about)}</small>;
  const field = (key: Key, control: ReactNode = <Amount setting={key} {...props} />): ReactNode => (
    <div key={key} className="setting">
      {label(key)}
      {control}
      {about(key)}
    </div>
  );
  const list = (key: 'serve_regions' | 'refuse_regions' | 'accept_countries', offered: string[]): ReactNode => {
    const normal = (name: string): string => (key === 'accept_countries' ? name.toUpperCase() : name.toLowerCase());
    return field(
      key,
      <Select<string[]>
        id={key}
        mode="tags"
        tokenSeparators={[',', '，', ' ']}
        options={choices(offered)}
        value={draft[key]}
        onChange={(names) => onChange(key, [...new Set(names.map(normal))])}
      />,
    );
  };
  return (
    <div className="stack">
      <Panel title={t.ranking} description={t.rankingAbout}>
        {WEIGHTS.map((key) => (
          <div key={key} className="weight">
            <span className="two-lines">
              {label(key)}
              {about(key)}
            </span>
            <Slider
              max={1000}
              step={10}
              ariaLabelForHandle={settingName(key)}
              tooltip={{ open: false }}
              value={Number(valueOf(draft, key))}
              onChange={(value) => onChange(key, value)}
            />
            <Amount setting={key} {...props} />
          </div>
        ))}
        <div className="fields settings after-weights">
          {(['credit_min', 'tie_permille', 'own_share_permille'] as const).map((key) => field(key))}
        </div>
      </Panel>
      <Panel title={t.served} description={t.servedAbout}>
        <div className="fields settings">
          {list('serve_regions', regions)}
          {list('refuse_regions', regions)}
          {list('accept_countries', countries)}
        </div>
      </Panel>
      <Panel title={t.limits} description={t.limitsAbout}>
        <div className="fields settings">
          {(
            [
              'runtime_ms_max',
              'input_bytes_max',
              'leases_max',
              'leases_per_origin_max',
              'holds_per_origin_max',
            ] as const
          ).map((key) => field(key))}
        </div>
      </Panel>
    </div>
  );
}
