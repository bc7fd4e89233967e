/** Reads typed numbers. Nothing is rounded, clamped or skipped: text that is not exactly a number is a problem. */

import { texts } from '@/i18n';
import { number } from './format';

const t = texts({
  invalid: ['Enter a number such as 1500 or 1.5.', '请输入数字，例如 1500 或 1.5。'],
  whole: ['Enter a whole number, such as 1500.', '请输入整数，例如 1500。'],
  decimals: [(most: number) => `Use at most ${most} decimals.`, (most: number) => `最多 ${most} 位小数。`],
  min: [(min: string) => `Enter at least ${min}.`, (min: string) => `不能小于 ${min}。`],
  max: [(max: string) => `Enter at most ${max}.`, (max: string) => `不能大于 ${max}。`],
  tooLarge: ['This number is too large.', '数值过大。'],
});

export interface NumberRules {
  /** In the unit that is typed, like `max`. It is 0 by default. */
  min?: number;
  max?: number;
  /** The most digits after the point. */
  decimals?: number;
  /** The value is a whole number of smaller units, with this many decimals: with 2, `12.5` is 1250. */
  scale?: number;
}

/** A field's value: a number, `null` if it is empty, or else its text. */
export type Entered = number | string | null;

const PLAIN = /^-?(\d+\.?\d*|\.\d+)$/;
/** As on an invoice. `1,500` alone is not accepted, because it means 1.5 in many countries. */
const GROUPED = /^-?[1-9]\d{0,2}((,\d{3})+\.\d+|(,\d{3}){2,})$/;

/** A Chinese keyboard types full-width digits and punctuation. */
function halfWidth(text: string): string {
  return text
    .replace(/[！-～]/g, (character) => character.normalize('NFKC'))
    .replace('。', '.')
    .replace('−', '-');
}

function read(typed: string, rules: NumberRules): { value: number } | { problem: string } {
  const { min = 0, max = Infinity, scale = 0, decimals = rules.scale ?? Infinity } = rules;
  const text = halfWidth(typed.trim());
  if (!PLAIN.test(text) && !GROUPED.test(text)) return { problem: decimals === 0 ? t.whole : t.invalid };

  const digits = text.replaceAll(',', '');
  const fraction = digits.split('.')[1]?.replace(/0+$/, '') ?? '';
  if (fraction.length > decimals) return { problem: decimals === 0 ? t.whole : t.decimals(decimals) };
  if (Number(digits) < min) return { problem: t.min(number(min, 6)) };
  if (Number(digits) > max) return { problem: t.max(number(max, 6)) };

  // An exponent scales exactly, which a multiplication does not.
  const value = Number(`${digits}e${scale}`);
  return Math.abs(value) > Number.MAX_SAFE_INTEGER ? { problem: t.tooLarge } : { value };
}

export function enteredBy(typed: string, rules: NumberRules): Entered {
  if (typed.trim() === '') return null;

  const result = read(typed, rules);
  return 'value' in result ? result.value : typed.trim();
}

export function textOf(value: Entered, { scale = 0 }: NumberRules): string {
  return typeof value === 'number' ? `${value / 10 ** scale}` : (value ?? '');
}

/** Why a field's text is not a number. */
export function problemOf(value: Entered, rules: NumberRules): string | undefined {
  const result = typeof value === 'string' ? read(value, rules) : undefined;
  return result && 'problem' in result ? result.problem : undefined;
}
