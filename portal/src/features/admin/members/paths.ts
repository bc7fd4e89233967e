/** The paths between regions, and the words for them. */

import { useQuery, type UseQueryResult } from '@tanstack/react-query';
import { body, http, POLL, type Schema } from '@/api/client';
import { useAccess } from '@/api/session';
import { labels, texts } from '@/i18n';
import { bytes, MISSING } from '@/ui/format';

export type NodePaths = Schema['NodePathsView'];
export type PeerPaths = Schema['PeerPathsView'];

export const NETWORK_TAB = '/admin/members?tab=network';

/** The paths of this node, or of another region's. The data is `null` if that region does not report them. */
export function usePaths(region?: string): UseQueryResult<NodePaths | null> {
  const { can, region: own } = useAccess();
  const members = region !== undefined && region !== own;
  return useQuery({
    queryKey: ['paths', members],
    queryFn: () => body(http.GET('/v1/paths', { params: { query: { members } } })),
    select: ({ items }) => (members ? items.find((item) => item.region === region) : items[0]) ?? null,
    enabled: can('inspect'),
    // With `members`, the node asks every other member.
    refetchInterval: members ? 6 * POLL.refetchInterval : POLL.refetchInterval,
  });
}

export const p = texts({
  network: ['Network', '网络'],
  path: ['Path', '路径'],
  loss: ['Loss', '丢包率'],
  congestion: ['Congestion control', '拥塞控制'],
  relay: [(relay: string) => `Relay ${relay}`, (relay: string) => `经 ${relay} 中继`],
  dialledBy: [(region: string) => `dialled by ${region}`, (region: string) => `由 ${region} 发起`],
});

const transport = labels({
  quic: ['QUIC', 'QUIC'],
  tcp: ['TCP', 'TCP'],
  proxy: ['TCP through a proxy', '经代理的 TCP'],
  relay: ['Relay', '中继'],
});

export function pathName(path: Schema['PathView']): string {
  return path.relay ? p.relay(path.relay) : transport(path.transport);
}

/** Which end opens a path that the region `from` reports to the region `to`. */
export function dialler(path: Schema['PathView'], from: string, to: string): string {
  return p.dialledBy(path.direction === 'outbound' ? from : to);
}

export function rate(bytesPerSecond: number | null | undefined): string {
  return bytesPerSecond == null ? MISSING : `${bytes(bytesPerSecond)}/s`;
}
