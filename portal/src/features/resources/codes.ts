/** The dictionary's tables, and the names of their codes. */

import type { UseQueryResult } from '@tanstack/react-query';
import { useQuery } from '@tanstack/react-query';
import { useMemo } from 'react';
import { body, http } from '@/api/client';
import { labels, pick } from '@/i18n';

export type Table =
  'chips' | 'cities' | 'industries' | 'resource_types' | 'service_types' | 'server_types' | 'chip_types';

/** An entry of a release document, whose format is independent of the API. */
export interface Entry {
  code: string;
  name: string;
  name_zh?: string | null;
  valid_from: string;
  valid_to?: string | null;
  successor?: string | null;
  country?: string;
  latitude_milli?: number;
  longitude_milli?: number;
  vendor?: string;
  kind?: string;
  memory_bytes?: number | null;
  tdp_w?: number | null;
  /** In GFLOPS, by precision. */
  peaks?: Record<string, number | null>;
  source?: string;
}

export const className = labels({
  GC: ['General purpose', '通用算力'],
  IC: ['AI', '智能算力'],
  SC: ['Supercomputing', '超级算力'],
  EC: ['Edge', '边缘算力'],
  HC: ['Hybrid', '混合算力'],
});

export const accessModeName = labels({
  deep_integration: ['Deep integration', '深度对接'],
  cloud_native: ['Cloud-native', '云原生接入'],
  static_flow: ['Work orders', '静态流转'],
});

export function classOptions(): { value: string; label: string }[] {
  return ['GC', 'IC', 'SC', 'EC', 'HC'].map((value) => ({ value, label: className(value) }));
}

export function nameOf(entry: { name: string; name_zh?: string | null }): string {
  return pick([entry.name, entry.name_zh ?? entry.name]);
}

export function useTable(table: Table): UseQueryResult<Entry[]> {
  return useQuery({
    queryKey: ['dictionary', table],
    queryFn: async () => {
      const document: unknown = await body(http.GET('/v1/dictionary', { params: { query: { table } } }));
      return (document as { items: Entry[] }).items;
    },
    staleTime: 300_000,
  });
}

/** Gives the name of a code, or the code while the table is loading or lacks it. */
export function useNames(table: Table): (code: string) => string {
  const { data } = useTable(table);
  return useMemo(() => {
    const entries = new Map(data?.map((entry) => [entry.code, entry]));
    return (code) => nameOf(entries.get(code) ?? { name: code });
  }, [data]);
}
