/** One metric of an array's elements as bars, in the order of their table. */

import type { ReactNode } from 'react';
import { texts } from '@/i18n';
import { Chart } from '@/ui/Chart';
import { SelectFilter } from '@/ui/filters';
import { ManualLink } from '@/ui/ManualLink';
import { Panel } from '@/ui/Page';
import { useQueryParams } from '@/ui/url';
import { metricText, namesIn, parameterOf, type Run } from '../list/runs';

const t = texts({
  title: ['Comparison', '结果对比'],
  metric: ['Metric', '指标'],
  index: ['index', '序号'],
  subject: [
    (metric: string, by: string) => `${metric} by ${by}`,
    (metric: string, by: string) => `各 ${by} 的 ${metric}`,
  ],
  none: [
    'To compare results here, let each element write its numbers to an output named metrics.json.',
    '让每个子任务把数值写入名为 metrics.json 的输出，即可在此对比结果。',
  ],
});

const BAR_HEIGHT = 26;
const AXIS_HEIGHT = 48;

/** `swept` has the names of a sweep's parameters, and is empty for a plain array. */
export function MetricChart({ elements, swept }: { elements: Run[]; swept: string[] }): ReactNode {
  const [params] = useQueryParams();
  const names = namesIn(elements, 'metrics');
  const sortedBy = params.order?.replace(/^-?metrics\./, '');
  const metric = [params.metric, sortedBy, names[0]].find((name) => name && names.includes(name));

  if (!metric) {
    if (!elements.some(({ state }) => state === 'succeeded')) return null;
    return (
      <p className="muted">
        {t.none} <ManualLink page="docs/jobs/compare.md" />
      </p>
    );
  }

  const measured = elements.filter(({ metrics }) => metrics[metric] !== undefined);
  const label = (run: Run): string =>
    swept.length > 0 ? swept.map((name) => parameterOf(run, name)).join(' · ') : `${run.element?.index}`;
  const subject = t.subject(metric, swept.join(' · ') || t.index);
  const options = names.map((value) => ({ value, label: value }));

  return (
    <Panel
      title={t.title}
      description={subject}
      actions={names.length > 1 && <SelectFilter name="metric" label={t.metric} options={options} fallback={metric} />}
    >
      <Chart
        label={subject}
        kind="bar"
        horizontal
        showsValues
        height={AXIS_HEIGHT + BAR_HEIGHT * measured.length}
        categories={measured.map(label)}
        series={[{ name: metric, values: measured.map(({ metrics }) => metrics[metric] ?? null) }]}
        format={metricText}
      />
    </Panel>
  );
}
