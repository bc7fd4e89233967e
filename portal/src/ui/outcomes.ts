/** The messages after a success. If the node returns a name or a state, they are worded from that. */

import { texts } from '@/i18n';

export const did = texts({
  create: [(name: string) => `Created ${name}`, (name: string) => `已创建 ${name}`],
  save: [(name: string) => `Saved ${name}`, (name: string) => `已保存 ${name}`],
  remove: [(name: string) => `Removed ${name}`, (name: string) => `已删除 ${name}`],
  reach: [(name: string, state: string) => `${name}: ${state}`, (name: string, state: string) => `${name}：${state}`],
});

/** A message, or a function that words one from the node's response. */
export type Done<Result> = string | ((result: Result) => string);

export function wordsFor<Result>(done: Done<Result>, result: Result): string {
  return typeof done === 'string' ? done : done(result);
}

/** Responses of the API's client. */
export type Named = { data?: { name: string } };
export type Stateful = { data?: { state: string } };

export function created({ data }: Named): string {
  return did.create(data?.name ?? '');
}

/** Reports the state that the object is in now, which may not be the one that was asked for yet. */
export function reached(name: string, label: (state: string) => string): (response: Stateful) => string {
  return ({ data }) => did.reach(name, label(data?.state ?? ''));
}
