/** The servers of one class, each with its chips or cores drawn as cells. */

import { Button } from 'antd';
import { useState, type ReactNode } from 'react';
import { Link } from 'react-router';
import { api, POLL, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { Meter } from '@/ui/Page';
import { amount, mainResource, words, type Pool, type Quantity, type ServerClass } from './usage';

const t = texts({
  server: [(index: number) => `Server ${index}`, (index: number) => `服务器 ${index}`],
  unschedulable: ['Takes no new work', '不接收新任务'],
  more: [(count: number) => `Show more (${count} left)`, (count: number) => `显示更多（还有 ${count} 台）`],
});

const STEP = 48;
const CELLS_MAX = 16;

type Run = Schema['PoolRunView'];

interface Server {
  name: string;
  total: Quantity;
  free: Quantity;
  note?: string;
  runs: Run[];
}

/** A server as the node's own leases describe it. */
function leased(serverClass: ServerClass, index: number, all: Run[]): Server {
  const runs = all.filter((run) => run.class === serverClass.name && run.server === index && run.phase !== 'ended');
  const free = { ...serverClass.per_server };
  for (const resource of Object.keys(free) as (keyof Quantity)[]) {
    free[resource] = Math.max(0, free[resource] - runs.reduce((used, run) => used + run.quantity[resource], 0));
  }
  return { name: t.server(index + 1), total: serverClass.per_server, free, runs };
}

function Tile({ server }: { server: Server }): ReactNode {
  const { region, can } = useAccess();
  const resource = mainResource(server.total);
  const [total, free] = [server.total[resource], server.free[resource]];
  const cells = Math.ceil(total / 1000);
  const visible = (run: Run): boolean => run.origin === region && can('view');
  return (
    <li className="server">
      <strong className="truncate" title={server.name}>
        {server.name}
      </strong>
      <span className="cells">
        {cells > CELLS_MAX ? (
          <Meter share={1 - free / total} label={words[resource]} />
        ) : (
          Array.from({ length: cells }, (_, cell) => (
            <i key={cell} aria-hidden>
              <b style={{ height: `${Math.min(100, Math.max(0, (total - free) / 10 - cell * 100))}%` }} />
            </i>
          ))
        )}
      </span>
      <small className="muted">
        {words[resource]}: {words.free(amount(resource, free), amount(resource, total))}
      </small>
      {server.note && <small className="server-note">{server.note}</small>}
      {server.runs.slice(0, 4).map((run) => (
        <small key={run.task + run.fence} className="truncate mono">
          {visible(run) ? <Link to={`/tasks/${run.task}`}>{run.task}</Link> : `${run.origin} · ${run.task}`}
        </small>
      ))}
      {server.runs.length > 4 && <small className="muted">+{server.runs.length - 4}</small>}
    </li>
  );
}

/** Uses the platform's own inventory if its adapter has one, because that includes work from outside Causeway. */
export function Servers({ pool, serverClass }: { pool: Pool; serverClass: ServerClass }): ReactNode {
  const [shown, setShown] = useState(STEP);
  const path = { adapter: pool.backend ?? '' };
  const runs = api.useQuery('get', '/v1/pools/{pool}/inventory', { params: { path: { pool: pool.name } } }, POLL).data
    ?.runs;
  const adapter = api
    .useQuery('get', '/v1/adapters', { params: { query: { limit: 1000 } } })
    .data?.items.find(({ name }) => name === path.adapter);
  const enabled = adapter?.ready === true && adapter.lists_servers === true;
  const reported = api
    .useQuery(
      'get',
      '/v1/adapters/{adapter}/servers',
      { params: { path, query: { limit: 1000 } } },
      { enabled, refetchInterval: 30_000 },
    )
    .data?.items.filter((server) => server.pool === pool.name && server.class === serverClass.name);

  const count = reported?.length || serverClass.servers;
  const servers = Array.from({ length: Math.min(shown, count) }, (_, index): Server => {
    const server = reported?.[index];
    if (!server) return leased(serverClass, index, runs ?? []);
    return {
      ...server,
      name: server.id,
      runs: [],
      note: server.schedulable ? undefined : server.note || t.unschedulable,
    };
  });
  if (!runs) return null;
  return (
    <>
      <ul className="servers" aria-label={words.servers}>
        {servers.map((server) => (
          <Tile key={server.name} server={server} />
        ))}
      </ul>
      {count > shown && <Button onClick={() => setShown(shown + 4 * STEP)}>{t.more(count - shown)}</Button>}
    </>
  );
}
