/** The chips that each run of a task had, as its provider reports them. */

import type { ReactNode } from 'react';
import { api, POLL } from '@/api/client';
import { texts } from '@/i18n';
import { Panel } from '@/ui/Page';
import { hasEnded, type Task } from '../task';

const t = texts({
  chips: ['Assigned chips', '分配的芯片'],
  run: [(run: number) => `Run ${run}`, (run: number) => `第 ${run} 次运行`],
  unknown: ['The provider did not report them.', '提供方未报告。'],
});

export function Chips({ task }: { task: Task }): ReactNode {
  const { data } = api.useQuery(
    'get',
    '/v1/tasks/{id}/chips',
    { params: { path: { id: task.id } } },
    hasEnded(task) ? {} : POLL,
  );
  if (!data?.items.length) return null;

  return (
    <Panel title={t.chips}>
      <div className="stack">
        {data.items.map((run) => (
          <div key={run.fence}>
            <div className="muted">
              {t.run(run.run)} · {run.region}
            </div>
            {run.chips.map((chip) => (
              <div key={`${chip.server}/${chip.device}`} title={chip.cpi ?? undefined}>
                {chip.server} · {chip.device} · {chip.model}
              </div>
            ))}
            {run.problem && <div title={run.problem}>{t.unknown}</div>}
          </div>
        ))}
      </div>
    </Panel>
  );
}
