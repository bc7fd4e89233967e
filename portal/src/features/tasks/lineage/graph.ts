/** Reads what a task was made from: its ancestors, and the versions of datasets that they wrote and read. */

import { body, http, type Schema } from '@/api/client';
import { ApiError } from '@/api/error';

export type Dataset = Schema['DatasetView'];

export interface Recipe {
  row: Schema['TaskRow'];
  view: Schema['DocumentView'];
}

/** The id is a task's id, or the address of a dataset's version or of a service. */
export type Vertex = { id: string } & (
  | { kind: 'task'; recipe: Recipe }
  | { kind: 'dataset'; dataset: Dataset }
  | { kind: 'service'; service: Schema['ServiceView'] }
  | { kind: 'gone' }
);

export interface Graph {
  /** The subject is first. */
  vertices: Vertex[];
  /** For each vertex, the ids of those that it was made from. */
  sources: Map<string, string[]>;
  /** Whether there are earlier vertices, which were not read. */
  isCut: boolean;
}

/** How many vertices are read at once. */
const BATCH_SIZE = 8;

export function isDatasetAddress(id: string): boolean {
  return id.startsWith('data:');
}

/** The addresses of the versions that a task reads. One that still waits for its dataset has no version yet. */
export function datasetsOf({ view }: Recipe): string[] {
  const sources = (view.document.inputs ?? []).map(({ from }) => from ?? '');
  return [...new Set(sources.filter((source) => /^data:.+@\d+$/.test(source)))];
}

async function readTask(id: string): Promise<Vertex> {
  const request = { params: { path: { id } } };
  try {
    const row = await body(http.GET('/v1/tasks/{id}/row', request));
    const view = await body(http.GET('/v1/tasks/{id}/document', request));
    return { id, kind: 'task', recipe: { row, view } };
  } catch (error) {
    if (error instanceof ApiError && [404, 410].includes(error.status)) return { id, kind: 'gone' };
    throw error;
  }
}

/** The list is empty for a deleted version, and unlike the version's own route does not ask other regions. */
async function readDataset(id: string, project: string): Promise<Vertex> {
  const query = { name: id.slice('data:'.length) };
  const { items } = await body(http.GET('/v1/datasets', { headers: { 'X-Project': project }, params: { query } }));
  return items[0] ? { id, kind: 'dataset', dataset: items[0] } : { id, kind: 'gone' };
}

/**
 * Reads breadth first, from the task or dataset `first`, until it has `limit` vertices. A `service` comes before the
 * task of its replica.
 */
export async function readGraph(
  project: string,
  first: string,
  limit: number,
  service?: Schema['ServiceView'],
): Promise<Graph> {
  const responses = new Map<string, Promise<Vertex>>();
  const read = (id: string): Promise<Vertex> => {
    const response = responses.get(id) ?? (isDatasetAddress(id) ? readDataset(id, project) : readTask(id));
    responses.set(id, response);
    return response;
  };

  const vertices: Vertex[] = [];
  const sources = new Map<string, string[]>();
  if (service) {
    const id = `service:${service.name}`;
    vertices.push({ id, kind: 'service', service });
    sources.set(id, [first]);
  }

  const known = new Set([first]);
  const unvisited = [first];
  while (unvisited.length > 0 && vertices.length < limit) {
    const batch = await Promise.all(unvisited.splice(0, Math.min(BATCH_SIZE, limit - vertices.length)).map(read));
    for (const vertex of batch) {
      const ids = await sourcesOf(vertex, read);
      vertices.push(vertex);
      sources.set(vertex.id, ids);

      unvisited.push(...ids.filter((id) => !known.has(id)));
      ids.forEach((id) => known.add(id));
    }
  }
  return { vertices, sources, isCut: unvisited.length > 0 };
}

async function sourcesOf(vertex: Vertex, read: (id: string) => Promise<Vertex>): Promise<string[]> {
  if (vertex.kind === 'dataset') return vertex.dataset.task ? [vertex.dataset.task] : [];
  if (vertex.kind !== 'task') return [];

  // A parent that wrote one of the datasets is reached through that dataset.
  const addresses = datasetsOf(vertex.recipe);
  const datasets = await Promise.all(addresses.map(read));
  const writers = datasets.map((one) => (one.kind === 'dataset' ? one.dataset.task : undefined));
  return [...addresses, ...(vertex.recipe.view.parents ?? []).filter((parent) => !writers.includes(parent))];
}
