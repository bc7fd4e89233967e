/** A sweep that names no indices runs all of its combinations. The node counts them, so they are never out of date. */

import { body, http } from '@/api/client';
import { Draft } from './draft';

const INDICES = ['array', 'indices'];

/** `undefined` unless the text is a valid sweep. */
async function allIndices(draft: Draft): Promise<string | undefined> {
  if (!draft.editable || (!draft.string(['sweep']) && draft.keys(['sweep']).length === 0)) return undefined;

  const { text } = draft.with(['array'], undefined);
  const { document } = await body(http.POST('/v1/tasks:validate', { body: { text } }));
  return document?.array?.indices;
}

/** The node needs the indices if `array` has other settings. */
export async function withDerivedIndices(text: string): Promise<string> {
  const draft = new Draft(text);
  if (draft.keys(['array']).length === 0 || draft.string(INDICES)) return text;

  const indices = await allIndices(draft);
  return indices ? draft.with(INDICES, indices).text : text;
}

/** A submitted sweep has its indices written out. They stay only if they select some of its combinations. */
export async function withoutDerivedIndices(text: string): Promise<string> {
  const draft = new Draft(text);
  return draft.string(INDICES) === (await allIndices(draft)) ? draft.with(INDICES, undefined).text : text;
}

/** Other values have other indices. The limit on the elements in progress stays, as in `0-9%2`. */
export function withoutIndices(draft: Draft): Draft {
  if (draft.keys(['array']).length > 0) return draft.with(INDICES, undefined);

  const [, concurrency] = /%\s*(\d+)\s*$/.exec(draft.string(['array'])) ?? [];
  return draft.with(['array'], concurrency ? { concurrency: Number(concurrency) } : undefined);
}
