/** Turns a program's output into the text that a terminal would have left on the screen, with its colours. */

/* eslint-disable no-control-regex -- this file is about control characters */

/** CSI, OSC and other escape sequences, and control characters except tab and line feed. */
const CONTROL =
  /\x1b\[([0-?]{0,64})[ -/]{0,4}([@-~])|\x1b\][^\x07\x1b\n]{0,2048}(?:\x07|\x1b\\)|\x1b[ -/]{0,4}[0-~]|[\x00-\x08\x0b-\x1f\x7f]/g;
const UNFINISHED_ESCAPE = /\x1b(?:\[[0-?]*)?$/;

/** A style is an ANSI colour from 0 (the default) to 7, plus `BOLD`. */
export const BOLD = 8;
const STYLES = 16;

export interface Styled {
  text: string;
  /** The changes of style in order, each as `offset * STYLES + style`. The first is at offset 0. */
  changes: number[];
}

function applySgr(before: number, parameters: string): number {
  let style = before;
  const codes = parameters.split(';').map(Number);
  for (let index = 0; index < codes.length; index += 1) {
    const code = codes[index] ?? 0;
    if (code === 0) style = 0;
    else if (code === 1) style |= BOLD;
    else if (code === 22) style &= ~BOLD;
    else if (code === 38 || code === 39) style &= BOLD;
    else if ((code >= 30 && code <= 37) || (code >= 90 && code <= 97)) style = (style & BOLD) | (code % 10);
    // The arguments of a 256-colour or RGB code are no codes themselves.
    if (code === 38 || code === 48) index += codes[index + 1] === 5 ? 2 : 4;
  }
  return style;
}

/** Drops what a carriage return has overwritten, such as the earlier states of a progress bar. */
export function dropOverwritten(line: string): string {
  let end = line.length;
  while (line[end - 1] === '\r') end -= 1;
  return line.slice(line.lastIndexOf('\r', end - 1) + 1, end + 1);
}

/** `style` is the style at the start of `output`. */
export function render(output: string, style: number): Styled {
  const visible = output.includes('\r') ? output.split('\n').map(dropOverwritten).join('\n') : output;
  const changes = [style];
  let [current, removed] = [style, 0];
  const text = visible.replace(
    CONTROL,
    (found, parameters: string | undefined, final: string | undefined, at: number) => {
      const next = final === 'm' ? applySgr(current, parameters ?? '') : current;
      if (next !== current) changes.push((at - removed) * STYLES + next);
      current = next;
      removed += found.length;
      return '';
    },
  );
  return { text, changes };
}

export function styleAtEnd({ changes }: Styled): number {
  return (changes.at(-1) ?? 0) % STYLES;
}

/** The changes of style that apply from `start` to `end`, as `[offset, style]`. */
export function stylesIn({ changes }: Styled, start: number, end: number): [number, number][] {
  const first = changes.findLastIndex((change) => change < (start + 1) * STYLES);
  const after = changes.findLastIndex((change) => change < end * STYLES) + 1;
  return changes.slice(first, after).map((change) => [Math.max(start, Math.floor(change / STYLES)), change % STYLES]);
}

/** The last position up to `limit` that is inside neither a colour code nor a character. */
export function safeCut(output: string, limit: number): number {
  const unfinished = UNFINISHED_ESCAPE.exec(output.slice(Math.max(0, limit - 64), limit));
  if (unfinished) return limit - unfinished[0].length;
  return (output.codePointAt(limit - 1) ?? 0) > 0xffff ? limit - 1 : limit;
}
