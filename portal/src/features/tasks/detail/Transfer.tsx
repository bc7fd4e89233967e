/** The progress of a task's files between regions. */

import type { ReactNode } from 'react';
import { api } from '@/api/client';
import { texts } from '@/i18n';
import { bytes, duration } from '@/ui/format';
import { Meter, Panel } from '@/ui/Page';
import type { Task } from '../task';

const t = texts({
  to: [(region: string) => `Sending files to ${region}`, (region: string) => `正在向 ${region} 传输文件`],
  left: [(time: string) => `${time} left`, (time: string) => `剩余 ${time}`],
});

/** As in `1 GiB / 4 GiB · 80 MiB/s · 38 s left`. */
export function progressText(done: number, total: number, bytesPerSecond: number): string {
  const isMoving = bytesPerSecond > 0 && done < total;
  const left = isMoving && t.left(duration(Math.ceil((total - done) / bytesPerSecond) * 1000));
  return [`${bytes(done)} / ${bytes(total)}`, isMoving && `${bytes(bytesPerSecond)}/s`, left]
    .filter(Boolean)
    .join(' · ');
}

export function Transfer({ task }: { task: Task }): ReactNode {
  const params = { path: { id: task.id } };
  const { data } = api.useQuery('get', '/v1/tasks/{id}/transfer', { params }, { refetchInterval: 2000 });
  if (!data?.region) return null;
  const title = t.to(data.region);
  return (
    <Panel title={title} description={progressText(data.done_bytes, data.total_bytes, data.bytes_per_second)}>
      <Meter share={data.done_bytes / data.total_bytes} label={title} />
    </Panel>
  );
}
