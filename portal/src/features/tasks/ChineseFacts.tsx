/** The figures behind a task's reason, in Chinese. They come from typed fields, since the node's detail is English. */

import type { ReactNode } from 'react';
import type { Schema } from '@/api/client';
import { useNames } from '@/features/resources/codes';
import { reasonTitle } from '@/i18n/reasons';
import { bytes, duration, milli, money } from '@/ui/format';
import { usePurchase, useSpec } from './document';
import type { Task } from './task';

type Fact = [label: string, value: string | number | false | null | undefined];

interface Known {
  task: Task;
  spec?: Schema['TaskSpec'];
  purchase?: Schema['PurchaseView'];
  chipName: (code: string) => string;
}

function listed(values: readonly string[] = []): string {
  return values.join('、');
}

function request({ purchase, spec, chipName }: Known): Fact[] {
  if (!purchase) return [];
  const { ranks, chip_milli, cpu_milli, memory_bytes, storage_bytes } = purchase;
  const model = purchase.chip_model ?? spec?.resources?.chips?.model;
  const chips = chip_milli > 0 ? [`${milli(chip_milli)} 张 ${model ? chipName(model) : '加速卡'}`] : [];
  const each = [...chips, `${milli(cpu_milli)} 核`, `${bytes(memory_bytes)} 内存`, `${bytes(storage_bytes)} 存储`];
  return [[ranks > 1 ? `申请 ${ranks} 台服务器，每台` : '申请的资源', listed(each)]];
}

function timeLimit({ purchase }: Known): Fact {
  return ['运行时限', purchase && duration(purchase.max_runtime_s * 1000)];
}

function lastRun({ task }: Known): Fact[] {
  const last = task.ended_runs?.at(-1);
  return [
    ['运行区域', last?.region ?? task.place?.region],
    ['已运行次数', task.runs > 1 && task.runs],
  ];
}

function constraints({ spec }: Known): Fact[] {
  const { regions, exclude_regions, cities, residency, classification, filter, prefix } = spec?.placement ?? {};
  return [
    ['限定区域', listed(regions)],
    ['排除区域', listed(exclude_regions)],
    ['限定城市', listed(cities)],
    ['数据驻留范围', listed(residency)],
    ['数据分级', classification],
    ['筛选条件', filter],
    ['标识前缀', prefix],
  ];
}

function factsOf(code: string, known: Known): Fact[] {
  const { task, spec, purchase } = known;
  switch (code) {
    case 'exit_nonzero':
      return [['退出码', task.exit_code], ...lastRun(known)];
    case 'killed_by_signal':
      return [['信号', task.signal], ['临时存储上限', purchase && bytes(purchase.storage_bytes)], ...lastRun(known)];
    case 'oom':
      return [
        ['内存上限', purchase && bytes(purchase.memory_bytes)],
        ['测得的峰值', task.usage && task.usage.memory_peak_bytes > 0 && bytes(task.usage.memory_peak_bytes)],
      ];
    case 'time_limit':
    case 'deadline_too_soon':
      return [timeLimit(known)];
    case 'attempts_exhausted': {
      const last = task.ended_runs?.at(-1)?.reason;
      return [...lastRun(known), ['最后一次的原因', last && reasonTitle(last.code)]];
    }
    case 'budget_exceeded':
      return [
        ['任务预算', spec?.budget && money(spec.budget.amount_minor * 10_000, spec.budget.currency)],
        ['项目', task.project],
        timeLimit(known),
      ];
    case 'quota_exceeded':
      return [['项目', task.project], ...request(known)];
    case 'backend_unsupported':
    case 'policy_refused':
      return [...request(known), timeLimit(known), ['镜像', spec?.image]];
    case 'chip_unavailable':
    case 'chips_held':
    case 'fragmented':
    case 'no_capacity_now':
    case 'shape_too_large':
      return request(known);
    case 'filter_mismatch':
    case 'no_candidates':
    case 'region_excluded':
    case 'residency_violated':
      return constraints(known);
    case 'image_missing':
    case 'start_failed':
      return [['镜像', spec?.image], ...lastRun(known)];
    case 'output_missing':
      return [['必需的输出', listed(spec?.outputs?.filter(({ optional }) => !optional).map(({ path }) => path))]];
    case 'secret_missing':
      return [
        ['项目', task.project],
        ['任务使用的密钥', listed(spec?.secrets)],
      ];
    case 'dependency_failed':
    case 'waiting_for_tasks':
      return [['依赖的任务', listed([...(spec?.after ?? []), ...(spec?.after_any ?? [])])]];
    default:
      return lastRun(known);
  }
}

export function ChineseFacts({ task, code }: { task: Task; code: string }): ReactNode {
  const known = { task, spec: useSpec(task.id).data, purchase: usePurchase(task.id).data, chipName: useNames('chips') };
  const facts = factsOf(code, known).flatMap(([label, value]) => (value ? [`${label}：${value}`] : []));
  return facts.length > 0 && <div>{facts.join('；')}。</div>;
}
