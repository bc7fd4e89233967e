/** The open proposals, the members that vote on them, and the words for both. */

import { useQuery, type UseQueryResult } from '@tanstack/react-query';
import type { MethodResponse } from 'openapi-fetch';
import { body, http, POLL, type Schema } from '@/api/client';
import { allPages } from '@/api/lists';
import { enumeration } from '@/ui/enumeration';

export type Proposal = MethodResponse<typeof http, 'get', '/v1/proposals'>['items'][number];
export type Governance = Schema['GovernanceView'];

export function useProposals(): UseQueryResult<Proposal[]> {
  return useQuery({
    queryKey: ['all', '/v1/proposals'],
    queryFn: () => allPages((query) => http.GET('/v1/proposals', { params: { query } })),
    ...POLL,
  });
}

export function useGovernance(): UseQueryResult<Governance> {
  return useQuery({ queryKey: ['governance'], queryFn: () => body(http.GET('/v1/governance')), ...POLL });
}

export const votingStates = enumeration<Schema['VotingState']>({
  counted: ['Counted', '计入表决', 'success'],
  probation: ['On probation', '考察期', 'accent'],
  dormant: ['Dormant', '休眠', 'warning'],
  suspended: ['Not counted', '不计入表决'],
});
