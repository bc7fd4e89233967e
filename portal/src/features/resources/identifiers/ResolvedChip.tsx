/** A single chip. Its identifier is not in the registry, so its owner is asked. */

import type { ReactNode } from 'react';
import { api, type Schema } from '@/api/client';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { Facts } from '@/ui/Page';
import { Loaded } from '@/ui/states';

const t = texts({
  server: ['Server', '服务器'],
  device: ['Device', '设备'],
  model: ['Model', '型号'],
  health: ['Health', '健康状况'],
  use: ['Use', '使用情况'],
  used: ['In use', '使用中'],
  free: ['Free', '空闲'],
});

/** Whether the text is a whole identifier with a path, which leads to one chip. */
export function namesChip(text: string): boolean {
  return /^cpi:.+\/.+~\w+$/i.test(text);
}

function ChipFacts({ chip }: { chip: Schema['ChipView'] }): ReactNode {
  return (
    <Facts
      items={[
        [common.region, chip.region],
        [common.pool, chip.pool],
        [t.server, chip.server],
        [t.device, chip.device],
        [t.model, chip.model],
        [t.health, chip.health],
        [common.reason, chip.reason],
        [t.use, chip.in_use ? t.used : t.free],
      ]}
    />
  );
}

export function ResolvedChip({ cpi }: { cpi: string }): ReactNode {
  const query = api.useQuery('post', '/v1/identifiers:resolve', { body: { cpi } });
  return (
    <div className="panel-body">
      <Loaded query={query}>
        {(resolved) => 'chip' in resolved && <ChipFacts chip={resolved.chip as Schema['ChipView']} />}
      </Loaded>
    </div>
  );
}
