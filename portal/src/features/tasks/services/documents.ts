/** The documents with which the form opens for a service: from a task's result, or from the service as it runs. */

import { body, http, type Schema } from '@/api/client';
import { toYaml } from '../document';
import type { Task } from '../task';
import { joinWords } from '../words';
import type { Service } from './service';

type Spec = Schema['TaskSpec'];

const NAME_LENGTH_MAX = 40;
/** How many replicas are read in search of one of the current version. */
const REPLICAS_SEARCHED = 10;

/** The variables that the node gives each replica. */
const REPLICA_VARIABLES = ['PORT', 'SERVICE_REPLICA', 'SERVICE_OWN_NETWORK'];
const VERSION_VARIABLE = 'SERVICE_VERSION';

function serviceName(task: Task): string {
  const plain = task.name
    .replace(/~[a-z0-9]{4}$/, '')
    .toLowerCase()
    .replace(/[^a-z0-9]+/g, '-')
    .replace(/^[^a-z]+|-$/g, '');
  const suffix = '-service';
  return (plain || 'model').slice(0, NAME_LENGTH_MAX - suffix.length) + suffix;
}

/** The folder in which replicas find an output. A single file is mounted inside a folder. */
export function resultFolder(output: string): string {
  return output.endsWith('/') ? output.slice(0, -1) : 'result';
}

/** A service with the task's code, models, environment and resources. Its script only serves the result's files. */
export function serviceOfResult(task: Task, spec: Spec, output: string): string {
  const path = resultFolder(output);
  const { image, image_pull_secret, user, environment, env, secrets, resources, placement } = spec;

  // A service does not need the data that the task was trained on.
  const kept = spec.inputs?.filter((input) => input.path !== path && !/^(data|task):/.test(input.from ?? '')) ?? [];
  const document = {
    name: serviceName(task),
    run: `exec python3 -m http.server "$PORT" --bind 127.0.0.1 --directory ${joinWords([path])}`,
    inputs: [...kept, { from: `task:${task.id}/${output}`, path }],
    ...{ image, image_pull_secret, user, environment, env, secrets, resources, placement },
    service: { ready: '/' },
  };
  return toYaml(document);
}

function readiness({ ready, probe }: Service['spec']): unknown {
  if (!probe) return ready;
  const { timeout_s, interval_s, unready_after_s, ...request } = probe;
  return { path: ready, ...request, timeout: timeout_s, interval: interval_s, unready_after: unready_after_s };
}

function withoutEmpty(fields: object): object {
  const isEmpty = (value: unknown): boolean => value == null || ['[]', '{}'].includes(JSON.stringify(value));
  return Object.fromEntries(Object.entries(fields).filter(([, value]) => !isEmpty(value)));
}

function serviceBlock(spec: Service['spec']): object {
  const { model, other_models = [], min_replicas, max_replicas } = spec;
  return withoutEmpty({
    model: other_models.length > 0 ? [model, ...other_models] : model,
    ready: readiness(spec),
    port: spec.port,
    replicas: min_replicas === max_replicas ? min_replicas : `${min_replicas}..${max_replicas}`,
    concurrency: spec.concurrency,
    guaranteed: spec.guaranteed,
    surge: spec.surge,
    start_timeout: spec.start_timeout_s,
    scale_down_after: spec.scale_down_after_s,
    drain_timeout: spec.drain_timeout_s,
    stall_timeout: spec.stall_timeout_s,
    max_duration: spec.max_duration_s,
    cors_origins: spec.cors_origins,
    engine_key: spec.engine_key,
    host_network: spec.host_network,
  });
}

/** Removes what the node has added to the service's document to make a replica of it. */
function withoutReplica(replica: Spec, { name, version, spec }: Service): Spec {
  const isAdded = ([variable, value]: [string, string]): boolean =>
    REPLICA_VARIABLES.includes(variable) ||
    variable === spec.engine_key ||
    (variable === VERSION_VARIABLE && value === `${name}:${version}`);
  const variables = Object.entries(replica.env ?? {}).filter((variable) => !isAdded(variable));
  const spread = replica.placement?.spread;

  return {
    ...replica,
    name,
    env: variables.length > 0 ? Object.fromEntries(variables) : undefined,
    placement: { ...replica.placement, spread: spread === VERSION_VARIABLE ? undefined : spread },
    durability: undefined,
    // A guaranteed replica of a service on spot capacity does not state the capacity.
    capacity: replica.capacity ?? (spec.guaranteed > 0 ? 'auto' : undefined),
  };
}

/**
 * A stored replica of a service's current version, or `null`. No route returns the version's document, so it is read
 * from a replica. The oldest is preferred: later ones may have a pinned image or region.
 */
export async function replicaOfService(service: Service): Promise<{ id: string; document: Spec } | null> {
  const { name, project, version } = service;
  const submitted_after = service.versions.find(({ number }) => number === version)?.created_at;
  const query = { project, service: name, submitted_after, order_by: 'submitted', limit: REPLICAS_SEARCHED };
  const oldest = await body(http.GET('/v1/tasks:table', { params: { query } }));
  const current = service.replicas.flatMap((replica) => (replica.version === version && replica.task) || []);

  for (const id of [...oldest.items.map((task) => task.id), ...current.slice(0, 1)]) {
    const { document } = await body(http.GET('/v1/tasks/{id}/document', { params: { path: { id } } }));
    if (current.includes(id) || document.env?.[VERSION_VARIABLE] === `${name}:${version}`) return { id, document };
  }
  return null;
}

/** The document of a service's current version, or `null` if no replica of that version is stored. */
export async function documentOfService(service: Service): Promise<string | null> {
  const replica = await replicaOfService(service);
  if (!replica) return null;

  const restored = { ...withoutReplica(replica.document, service), service: serviceBlock(service.spec) };
  return toYaml(restored);
}
