/** A submitted task's document, written as a person would write it. */

import { useQuery } from '@tanstack/react-query';
import { stringify } from 'yaml';
import { api, body, http, type Schema } from '@/api/client';
import type { Query } from '@/ui/states';

/** Long values stay on one line. */
export const YAML_STYLE = { lineWidth: 0, flowCollectionPadding: false } as const;

/** Where the files of an environment are among the inputs, as with the CLI. */
export const ENVIRONMENT_FOLDER = '.causeway-requirements/';

type Units = Record<string, number>;

const BYTES: Units = { TiB: 2 ** 40, TB: 1e12, GiB: 2 ** 30, GB: 1e9, MiB: 2 ** 20, MB: 1e6, KiB: 2 ** 10 };
const SECONDS: Units = { d: 86_400, h: 3600, m: 60, s: 1 };

const DURATIONS = ['deadline', 'max_runtime', 'grace_period', 'every'];

/** The node stores `run: SCRIPT` as `/bin/sh -c LAUNCHER run SCRIPT`. The second hides the script from `ps`. */
const LAUNCHERS = [
  'command -v bash >/dev/null && exec bash -e -o pipefail -c "$1" run; exec /bin/sh -e -c "$1" run',
  `export CAUSEWAY_SCRIPT="$1"; set -- -c 'eval "unset CAUSEWAY_SCRIPT; $CAUSEWAY_SCRIPT"' run; ` +
    'command -v bash >/dev/null && exec bash -e -o pipefail "$@"; exec /bin/sh -e "$@"',
];

/** The script of a document that was written with `run`. */
export function scriptOf({ command = [] }: Schema['TaskSpec']): string | undefined {
  const start = JSON.stringify(command.slice(0, -1));
  const isScript = LAUNCHERS.some((launcher) => start === JSON.stringify(['/bin/sh', '-c', launcher, 'run']));
  return isScript ? command.at(-1) : undefined;
}

function withScript(document: Schema['TaskSpec']): object {
  const { name, command, ...rest } = document;
  const run = scriptOf(document);
  return run === undefined ? { name, command, ...rest } : { name, run, ...rest };
}

/** In the largest unit that loses nothing. */
function exact(value: number, units: Units, space: string): string | number {
  const [unit, size] = Object.entries(units).find(([, candidate]) => value % candidate === 0) ?? [];
  return size && value > 0 ? `${value / size}${space}${unit}` : value;
}

function readable(key: string, value: unknown): unknown {
  if (typeof value === 'number' && ['memory', 'storage', 'size'].includes(key)) return exact(value, BYTES, ' ');
  if (typeof value === 'number' && DURATIONS.includes(key)) return exact(value, SECONDS, '');
  return key === 'placement' && JSON.stringify(value) === '{}' ? undefined : value;
}

export function toYaml(document: Schema['TaskSpec']): string {
  // The node's parser reads words such as `no` and `on` as booleans, as YAML 1.1 does.
  return stringify(withScript(document), readable, { ...YAML_STYLE, compat: 'yaml-1.1' });
}

export function useSpec(id: string): Query<Schema['TaskSpec']> {
  return useQuery({
    queryKey: ['task-document', { id }],
    queryFn: async () => (await body(http.GET('/v1/tasks/{id}/document', { params: { path: { id } } }))).document,
    staleTime: Infinity,
  });
}

export function usePurchase(id: string): Query<Schema['PurchaseView']> {
  return api.useQuery('get', '/v1/tasks/{id}/purchase', { params: { path: { id } } });
}
