/** Charts of a service's requests, tokens, latency and replicas. */

import { useQuery } from '@tanstack/react-query';
import type { ReactNode } from 'react';
import { body, http, POLL, type Schema } from '@/api/client';
import { texts } from '@/i18n';
import { Chart } from '@/ui/Chart';
import { dateTime, duration, number } from '@/ui/format';
import { Panel } from '@/ui/Page';
import { Loaded } from '@/ui/states';
import type { Tone } from '@/ui/Status';
import { target, type Service } from './service';

const t = texts({
  traffic: ['Requests per minute', '每分钟请求数'],
  tokens: ['Tokens per minute', '每分钟 Token 数'],
  latency: ['Time to the first byte', '首字节时间'],
  load: ['Load and replicas', '负载与副本数'],
  requests: ['All', '全部'],
  failed: ['Failed', '失败'],
  refused: ['Refused', '被拒绝'],
  prompt_tokens: ['Prompts', '输入'],
  completion_tokens: ['Completions', '输出'],
  first_byte_ms: ['Mean', '平均'],
  peak: ['Most open requests', '并发请求峰值'],
  replicas: ['Replicas', '副本'],
});

type Figure = Exclude<keyof Schema['TrafficPoint'], 'time'>;

const CHARTS: ['traffic' | 'tokens' | 'latency' | 'load', Figure[]][] = [
  ['traffic', ['requests', 'failed', 'refused']],
  ['tokens', ['prompt_tokens', 'completion_tokens']],
  ['latency', ['first_byte_ms']],
  ['load', ['peak', 'replicas']],
];

const TONES: Partial<Record<Figure, Tone>> = { failed: 'danger', refused: 'warning' };

export function Traffic({ service }: { service: Service }): ReactNode {
  const traffic = useQuery({
    queryKey: ['service-traffic', service.project, service.name],
    queryFn: () => body(http.GET('/v1/services/{service}/traffic', target(service))),
    ...POLL,
  });
  const charts = CHARTS.filter(([title]) => title !== 'tokens' || service.spec.model);
  return (
    <Loaded query={traffic}>
      {({ points }) => (
        <div className="columns">
          {charts.map(([title, figures]) => (
            <Panel key={title} title={t[title]}>
              <Chart
                label={t[title]}
                kind={points.length > 5 ? 'line' : 'bar'}
                height={200}
                categories={points.map(({ time }) => dateTime(time))}
                series={figures.map((key) => ({
                  name: t[key],
                  tone: TONES[key],
                  values: points.map((point) => point[key] ?? null),
                }))}
                format={title === 'latency' ? duration : (value) => number(value)}
              />
            </Panel>
          ))}
        </div>
      )}
    </Loaded>
  );
}
