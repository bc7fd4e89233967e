import { useQueries } from '@tanstack/react-query';
import type { ReactNode } from 'react';
import { Link } from 'react-router';
import { useAccess } from '@/api/session';
import { pick, texts } from '@/i18n';
import { number } from '@/ui/format';
import { Panel } from '@/ui/Page';
import { Status } from '@/ui/Status';
import { CONCERNS, type Concern } from './concerns';
import './overview.css';

const t = texts({ title: ['Needs your attention', '待你处理'] });

/** What this user's roles have to deal with. Renders nothing if there is nothing. */
export function Attention({ among = CONCERNS }: { among?: Concern[] }): ReactNode {
  const access = useAccess();
  const mine = among.filter(({ concerns }) => concerns(access));
  const counts = useQueries({
    queries: mine.map(({ label, count }) => ({
      queryKey: ['concern', label[0]],
      queryFn: () => count(access),
      refetchInterval: 30_000,
    })),
  });
  const found = mine.map((concern, index) => ({ ...concern, total: counts[index]?.data })).filter(({ total }) => total);
  if (found.length === 0) return null;
  return (
    <Panel title={t.title} flush>
      {found.map(({ label, to, total }) => (
        <Link key={label[0]} to={to(access)} className="feed-item concern">
          <strong>{pick(label)}</strong>
          <Status tone="warning">{number(total)}</Status>
        </Link>
      ))}
    </Panel>
  );
}
