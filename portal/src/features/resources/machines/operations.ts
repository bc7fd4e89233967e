/** Operations on machines, and the machines that they have left. */

import { http, idempotencyKey, type Schema } from '@/api/client';

export type Operation = Schema['OperationView'];

export interface Machine {
  /** The newest operation on it. */
  latest: Operation;
  /** The newest observation, if there was one. */
  observed?: Schema['MachineView'] | null;
}

export function isOpen({ state }: Operation): boolean {
  return state === 'waiting' || state === 'working';
}

function isGone({ verb, state, machine, reason }: Operation): boolean {
  return machine?.state === 'released' || (verb === 'release' && state === 'done') || reason?.code === 'run_lost';
}

/** The machines that exist or are being created. `operations` must be newest first. */
export function machinesOf(operations: Operation[]): Machine[] {
  const histories = new Map<string, Operation[]>();
  for (const operation of operations.filter(({ verb }) => verb !== 'reserve' && verb !== 'unreserve')) {
    histories.set(operation.resource, [...(histories.get(operation.resource) ?? []), operation]);
  }
  return [...histories.values()].flatMap((history) => {
    const [latest] = history;
    const observation = history.find((operation) => operation.machine || isGone(operation));
    const exists = observation ? !isGone(observation) : history.some(isOpen);
    return latest && exists ? [{ latest, observed: observation?.machine }] : [];
  });
}

type Request = Omit<Schema['BeginOperation'], 'need'> & { need?: Schema['QuantityView'] };

export function begin(request: Request, project?: string, key = idempotencyKey()): Promise<unknown> {
  const headers = { 'Idempotency-Key': key, 'X-Project': project };
  // The API's schema does not describe the fields of `need`.
  return http.POST('/v1/operations', { headers, body: request as Schema['BeginOperation'] });
}
