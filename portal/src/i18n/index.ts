/** Translations. Each text is an `[English, Chinese]` pair next to the code that shows it, so neither can be missing. */

import { createPreference } from '@/store';

export type Language = 'en' | 'zh';
export type Pair = readonly [string, string];
type Template = (...values: never[]) => string;
type Dictionary = Record<string, Pair | readonly [Template, Template]>;
type Texts<D extends Dictionary> = { [K in keyof D]: D[K][0] extends string ? string : D[K][0] };

export const language = createPreference<Language>(
  'language',
  ['en', 'zh'],
  navigator.language.startsWith('zh') ? 'zh' : 'en',
);

/** The current language as a BCP 47 tag. */
export function locale(): string {
  return language.get() === 'zh' ? 'zh-CN' : 'en';
}

/** Picks the current language's text. The page is rebuilt when the language changes, so this is safe while rendering. */
export function pick<T>(pair: readonly [T, T]): T {
  return pair[language.get() === 'zh' ? 1 : 0];
}

/** Turns pairs into an object whose properties give the current language's text. Read them while rendering. */
export function texts<const D extends Dictionary>(dictionary: D): Texts<D> {
  const getters = Object.entries(dictionary).map(([key, pair]) => [key, { get: () => pick<string | Template>(pair) }]);
  return Object.defineProperties({}, Object.fromEntries(getters)) as Texts<D>;
}

/** Makes a function that translates the API's codes. A code from a newer node is shown as it is. */
export function labels(dictionary: Record<string, Pair>): (code: string) => string {
  const pairs = new Map(Object.entries(dictionary));
  return (code) => pick(pairs.get(code) ?? [code, code]);
}
