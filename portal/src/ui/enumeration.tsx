import type { ReactNode } from 'react';
import { choices, type Choice } from '@/api/choices';
import { pick } from '@/i18n';
import { Status, type Tone } from './Status';

export interface Enumeration<Code extends string> {
  label: (code: string) => string;
  status: (code: string) => ReactNode;
  options: () => Choice[];
  /** A query parameter as a code, or `undefined` if it is none. */
  parse: (text: string | undefined) => Code | undefined;
}

/** The values of an API field with their names and, for states, their tones. An unknown value is shown as it is. */
export function enumeration<Code extends string>(
  values: Record<Code, readonly [english: string, chinese: string, tone?: Tone]>,
): Enumeration<Code> {
  const codes = Object.keys(values) as Code[];
  const parse = (text: string | undefined): Code | undefined => codes.find((code) => code === text);
  const entry = (text: string): (typeof values)[Code] | undefined => {
    const code = parse(text);
    return code === undefined ? undefined : values[code];
  };
  const label = (code: string): string => pick([entry(code)?.[0] ?? code, entry(code)?.[1] ?? code]);
  return {
    label,
    parse,
    options: () => choices(codes, label),
    status: (code) => <Status tone={entry(code)?.[2] ?? 'neutral'}>{label(code)}</Status>,
  };
}
