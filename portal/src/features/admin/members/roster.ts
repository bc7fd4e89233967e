/** The federation's members and policy, and the words for them. */

import { useQuery, type UseQueryResult } from '@tanstack/react-query';
import { body, http, POLL, type Schema } from '@/api/client';
import { allPages } from '@/api/lists';
import { labels, texts } from '@/i18n';
import { enumeration } from '@/ui/enumeration';

export type Member = Schema['MemberView'];

export function useMembers(): UseQueryResult<Member[]> {
  return useQuery({
    queryKey: ['all', '/v1/members'],
    queryFn: () => allPages((query) => http.GET('/v1/members', { params: { query } })),
    ...POLL,
  });
}

export function usePolicy(): UseQueryResult<Schema['PolicyView']> {
  return useQuery({ queryKey: ['federation-policy'], queryFn: () => body(http.GET('/v1/policy')), ...POLL });
}

export const w = texts({
  members: ['Members', '联邦成员'],
  codes: ['Enterprise codes', '企业代码'],
  connection: ['Connection', '连接'],
  location: ['Location', '位置'],
  role: ['Registry role', '注册表角色'],
  roundTrip: ['Round trip', '往返时延'],
  version: ['Version', '版本'],
  voting: ['Voting', '表决权'],
  via: [(relay: string) => `Relayed by ${relay}`, (relay: string) => `经 ${relay} 中继`],
  voted: ['Your vote is recorded', '已记录本区域的投票'],
  votesNeeded: [
    (count: number) =>
      count > 1
        ? `It takes effect once ${count} members have voted for it, or all that may vote.`
        : 'Your vote alone decides it.',
    (count: number) =>
      count > 1 ? `获得 ${count} 个成员（或全部有投票权的成员）赞成后生效。` : '仅凭本区域一票即可生效。',
  ],
  holderNeeded: [
    (code: string, regions: string) => `${code} is in use, so one of its holders must agree: ${regions}.`,
    (code: string, regions: string) => `${code} 已被使用，需要其持有方之一同意：${regions}。`,
  ],
});

export function holdersNeeded(holders: Schema['CodeHoldersView'][] = []): string[] {
  return holders.map(({ enterprise, regions }) => w.holderNeeded(enterprise, regions.join(', ')));
}

/** The options of a `Select` for a range of numbers. */
export function numbers(from: number, to: number, step = 1): { value: number; label: string }[] {
  return Array.from({ length: (to - from) / step + 1 }, (_, index) => from + index * step).map((value) => ({
    value,
    label: `${value}`,
  }));
}

export const memberStates = enumeration({
  active: ['Active', '正常', 'success'],
  waiting: ['Waiting to join', '等待加入', 'accent'],
  suspended: ['Suspended', '已暂停', 'warning'],
  expelled: ['Expelled', '已除名'],
});

export const connections = enumeration({
  self: ['This region', '本区域', 'accent'],
  connected: ['Connected', '已连接', 'success'],
  away: ['Unreachable', '不可达', 'danger'],
});

export const registryRole = labels({
  leader: ['Leader', '领导者'],
  voter: ['Voter', '投票者'],
  learner: ['Standby', '候补'],
  follower: ['Follower', '跟随者'],
});
