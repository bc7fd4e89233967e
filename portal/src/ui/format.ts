/** Numbers, sizes, money and times in the current language. A missing value is a dash. */

import { locale, pick } from '@/i18n';

export const MISSING = '–';

type Maybe<T> = T | null | undefined;

const formats = new Map<string, Intl.NumberFormat>();

function format(value: number, options: Intl.NumberFormatOptions): string {
  const key = locale() + JSON.stringify(options);
  const known = formats.get(key) ?? new Intl.NumberFormat(locale(), options);
  formats.set(key, known);
  return known.format(value);
}

export function number(value: Maybe<number>, digits = 2): string {
  return value == null ? MISSING : format(value, { maximumFractionDigits: digits });
}

/** As in `1.2K`, for axes. */
export function compact(value: number): string {
  return format(value, { notation: 'compact', maximumSignificantDigits: 3 });
}

/** Thousandths of a core or chip, as cores or chips. */
export function milli(value: Maybe<number>): string {
  return number(value == null ? value : value / 1000, 3);
}

/** `share` is from 0 to 1. */
export function percent(share: Maybe<number>): string {
  if (share == null || !Number.isFinite(share)) return MISSING;
  return format(share, { style: 'percent', maximumFractionDigits: 1 });
}

function scaled(value: number, base: number, units: string[]): string {
  const step = Math.min(units.length - 1, Math.max(0, Math.floor(Math.log(Math.abs(value)) / Math.log(base) + 1e-9)));
  return `${number(value / base ** step, 1)} ${units[step]}`;
}

export function bytes(value: Maybe<number>): string {
  return value == null ? MISSING : scaled(value, 1024, ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB', 'EiB']);
}

/** In powers of 1,000, as disks are sold. */
export function decimalBytes(value: number): string {
  return scaled(value, 1000, ['B', 'kB', 'MB', 'GB', 'TB', 'PB', 'EB']);
}

/** Operations per second. */
export function flops(value: Maybe<number>): string {
  const units = ['', 'K', 'M', 'G', 'T', 'P', 'E'].map((prefix) => `${prefix}FLOPS`);
  return value == null ? MISSING : scaled(value, 1000, units);
}

/** Millionths of a currency's unit. A small amount keeps three significant digits, so that it is not shown as 0. */
export function money(micro: Maybe<number>, currency: Maybe<string>): string {
  if (micro == null) return MISSING;
  const digits = `${Math.round(Math.abs(micro))}`.length;
  const decimals = digits > 6 ? 2 : Math.min(6, 9 - digits);
  const amount = format(micro / 1e6, { minimumFractionDigits: 2, maximumFractionDigits: decimals });
  return currency && currency !== 'XXX' ? `${amount} ${currency}` : amount;
}

/** At most two units, as in `2 h 5 min`. */
export function duration(ms: Maybe<number>): string {
  if (ms == null) return MISSING;
  const [d, h, min, s, millis] = pick([
    ['d', 'h', 'min', 's', 'ms'],
    ['天', '小时', '分', '秒', '毫秒'],
  ]);
  if (ms < 1000) return `${number(ms, ms < 10 ? 1 : 0)} ${millis}`;
  if (ms < 59_950) return `${number(ms / 1000, 1)} ${s}`;
  const two = (count: number, per: number, large?: string, small?: string): string =>
    `${Math.floor(count / per)} ${large}${count % per ? ` ${count % per} ${small}` : ''}`;
  const seconds = Math.round(ms / 1000);
  if (seconds < 3600) return two(seconds, 60, min, s);
  if (seconds < 86_400) return two(Math.floor(seconds / 60), 60, h, min);
  return two(Math.floor(seconds / 3600), 24, d, h);
}

/** In the browser's time zone, as `2026-03-09 14:05:00`. */
export function dateTime(time: Maybe<string | number>): string {
  return time == null ? MISSING : new Date(time).toLocaleString('sv-SE');
}

/** As in `5 minutes ago` or `in 2 days`. */
export function relative(time: string | number, now: number): string {
  const seconds = (new Date(time).getTime() - now) / 1000;
  const units = [
    ['year', 31_557_600],
    ['month', 2_629_800],
    ['day', 86_400],
    ['hour', 3600],
    ['minute', 60],
  ] as const;
  const [unit, size] = units.find(([, length]) => Math.abs(seconds) >= length) ?? [];
  if (!unit || !size) return seconds > 10 ? pick(['in under a minute', '不到 1 分钟后']) : pick(['just now', '刚刚']);
  return new Intl.RelativeTimeFormat(locale()).format(Math.round(seconds / size), unit);
}
