/** The settings of the scheduling policy by their keys, such as `weights.price`. */

import type { Schema } from '@/api/client';
import { pick, type Pair } from '@/i18n';
import { common } from '@/i18n/common';
import { number } from '@/ui/format';

export type Policy = Schema['SchedulingPolicy'];
export type Term = keyof Policy['weights'];
export type Key = `weights.${Term}` | Exclude<keyof Policy, 'weights'>;
export type Value = number | string[];
export type Edits = Partial<Record<Key, Value>>;

interface Setting {
  name: Pair;
  about: Pair;
  /** For a number, in the API's units. A weight has 0 to 1000. */
  range?: [min: number, max: number];
  /** What people type, and how many of the API's units that is. */
  unit?: [name: Pair, size: number];
}

const PERCENT: Setting['unit'] = [['%', '%'], 10];

export const SETTINGS: Record<Key, Setting> = {
  'weights.price': { name: ['Price', '价格'], about: ['Compared with the cheapest region', '与最便宜的区域相比'] },
  'weights.start': { name: ['Load', '负载'], about: ['Utilisation and queued work', '利用率和排队的任务量'] },
  'weights.data': {
    name: ['Data transfer', '数据传输'],
    about: ['The cost of moving the inputs', '传输输入文件的代价'],
  },
  'weights.latency': { name: ['Latency', '时延'], about: ['The round trip to the region', '到该区域的往返时延'] },
  'weights.carbon': { name: ['Carbon', '碳排放'], about: ['Emissions per kWh', '每千瓦时的碳排放'] },
  'weights.keep': {
    name: ['Broken commitments', '违约率'],
    about: ['How often it did not keep an offer', '未兑现报价的频率'],
  },
  'weights.fragmentation': {
    name: ['Fragmentation', '碎片化'],
    about: ['Capacity left in pieces too small to use', '剩余算力过于零碎而无法使用'],
  },
  'weights.affinity': {
    name: ['Preferences', '调度偏好'],
    about: ["The task's affinity and spread", '任务的亲和与分散要求'],
  },
  'weights.waiting': {
    name: ['Past waits', '历史等待'],
    about: ['How long our tasks waited there', '本区域任务在该处的等待时长'],
  },
  'weights.running': {
    name: ['Past run times', '历史运行时长'],
    about: ['How much of their time limit they used', '运行时长占时限的比例'],
  },
  'weights.failure': {
    name: ['Past failures', '历史失败率'],
    about: ['How often our tasks failed there', '本区域任务在该处失败的频率'],
  },
  'weights.external': {
    name: ['External scorer', '外部评分'],
    about: ['Only if one is configured', '仅在配置了评分服务时生效'],
  },
  'weights.credit': {
    name: ['Credit score', '信用评分'],
    about: ['Added on top of the other terms', '在其他各项之外另行计入'],
  },
  credit_min: {
    name: ['Lowest credit score', '最低信用评分'],
    about: [
      'Providers below it get no new work. A newcomer has 500.',
      '低于此分数的服务方不再获得新任务，新成员为 500 分。',
    ],
  },
  tie_permille: {
    name: ['Margin for a tie', '并列容差'],
    about: ['Regions this close to the best share the work.', '与最优得分相差在此范围内的区域共同分担任务。'],
    unit: PERCENT,
  },
  own_share_permille: {
    name: ['Own share in a tie', '并列时本区域的权重'],
    about: ["Below 100%, this region's pools are spared.", '低于 100% 时，优先保留本区域的算力。'],
    range: [1, 1000],
    unit: PERCENT,
  },
  serve_regions: {
    name: ['Serve only these regions', '仅服务这些区域'],
    about: ['If empty, all are served.', '留空表示服务所有区域。'],
  },
  refuse_regions: {
    name: ['Refuse these regions', '拒绝这些区域'],
    about: ['They place their tasks elsewhere.', '这些区域的任务将调度到别处。'],
  },
  accept_countries: {
    name: ['Serve only these countries', '仅服务这些国家'],
    about: ['Two-letter codes. If empty, all are served.', '两位字母代码，留空表示不限。'],
  },
  runtime_ms_max: {
    name: ['Longest time limit', '最长运行时限'],
    about: ['Tasks that ask for more are refused.', '时限更长的任务将被拒绝。'],
    range: [1000, 31_536_000_000],
    unit: [['h', '小时'], 3_600_000],
  },
  input_bytes_max: {
    name: ['Largest inputs', '输入文件上限'],
    about: ['The total for one task.', '单个任务的输入总量。'],
    range: [0, 2 ** 50],
    unit: [['GiB', 'GiB'], 2 ** 30],
  },
  leases_max: {
    name: ['Tasks at once', '并发任务数'],
    about: ['Of all regions together.', '所有区域合计。'],
    range: [1, 10_000_000],
  },
  leases_per_origin_max: {
    name: ['Tasks at once per region', '单个区域并发任务数'],
    about: ['Further ones are declined.', '超出的任务将被拒绝。'],
    range: [1, 1_000_000],
  },
  holds_per_origin_max: {
    name: ['Held offers per region', '单个区域的报价预留数'],
    about: ['Keeps one region from blocking the others.', '避免单个区域占满预留算力。'],
    range: [1, 100_000],
  },
};

export const KEYS = Object.keys(SETTINGS) as Key[];

function termOf(key: Key): Term | undefined {
  return key.startsWith('weights.') ? (key.slice('weights.'.length) as Term) : undefined;
}

/** The node accepts these weights and ignores them. */
const IGNORED: Key[] = ['weights.waiting', 'weights.running', 'weights.failure'];

export const WEIGHTS = KEYS.filter((key) => termOf(key) && !IGNORED.includes(key));

export function valueOf(policy: Policy, key: Key): Value {
  const term = termOf(key);
  return term ? policy.weights[term] : policy[key as Exclude<keyof Policy, 'weights'>];
}

export function withEdits(policy: Policy, edits: Edits): Policy {
  return KEYS.reduce((edited, key) => {
    const [term, value] = [termOf(key), edits[key]];
    if (value === undefined) return edited;
    return term ? { ...edited, weights: { ...edited.weights, [term]: value } } : { ...edited, [key]: value };
  }, policy);
}

export function differences(a: Policy, b: Policy): Key[] {
  return KEYS.filter((key) => `${valueOf(a, key)}` !== `${valueOf(b, key)}`);
}

export function settingName(key: string): string {
  const known = KEYS.find((other) => other === key);
  return known ? pick(SETTINGS[known].name) : key;
}

/** A setting's value with its unit. */
export function shown(policy: Policy, key: Key): string {
  const [value, { unit }] = [valueOf(policy, key), SETTINGS[key]];
  if (typeof value !== 'number') return value.join(', ') || common.none;
  return unit ? `${number(value / unit[1], 4)} ${pick(unit[0])}` : number(value);
}
