import type { ReactNode } from 'react';
import type { LogText, Row } from './LogText';
import { BOLD, stylesIn } from './terminal';
import type { Match } from './useSearch';

interface Mark {
  start: number;
  end: number;
  isCurrent: boolean;
}

/** The matches that a block shows. Adjacent ones are merged, so that a long run of them is not many elements. */
function marksIn(text: LogText, block: number, needle: string, current?: Match): Mark[] {
  const marks: Mark[] = [];
  const add = (home: number, offset: number, shift: number): void => {
    const isCurrent = home === current?.block && offset === current.offset;
    const [start, last] = [offset - shift, marks.at(-1)];
    if (last?.end === start && !last.isCurrent && !isCurrent) last.end += needle.length;
    else marks.push({ start, end: start + needle.length, isCurrent });
  };
  // The last match of the block before may end in this one.
  const spilled = text.matches(block - 1, needle).at(-1);
  if (spilled !== undefined) add(block - 1, spilled, text.blocks[block - 1]?.text.length ?? 0);
  for (const offset of text.matches(block, needle)) add(block, offset, 0);
  return marks;
}

function pieces(text: LogText, { block: index, start, end }: Row, blockMarks: Mark[]): ReactNode[] {
  const block = text.blocks[index];
  if (!block) return [];
  const styles = stylesIn(block, start, end);
  const marks = blockMarks.filter((mark) => mark.start < end && mark.end > start);
  const edges = [start, ...styles.map(([offset]) => offset), ...marks.flatMap((mark) => [mark.start, mark.end])];
  const cuts = [...new Set(edges)].filter((at) => at >= start && at < end).sort((a, b) => a - b);
  return cuts.map((at, position) => {
    const piece = block.text.slice(at, cuts[position + 1] ?? end);
    const mark = marks.find((candidate) => candidate.start <= at && at < candidate.end);
    if (mark) {
      return (
        <mark key={at} className={mark.isCurrent ? 'current' : undefined}>
          {piece}
        </mark>
      );
    }
    const [, style = 0] = styles.findLast(([offset]) => offset <= at) ?? [];
    if (style === 0) return piece;
    return (
      <span key={at} className={`ansi-${style & ~BOLD}${style & BOLD ? ' ansi-bold' : ''}`}>
        {piece}
      </span>
    );
  });
}

interface LogRowsProps {
  text: LogText;
  rows: Row[];
  needle?: string;
  current?: Match;
}

/** Rows of a log with their colours, and with the matches of a search marked. */
export function LogRows({ text, rows, needle = '', current }: LogRowsProps): ReactNode {
  const blocks = [...new Set(rows.map((row) => row.block))];
  const marks = new Map(blocks.map((block) => [block, marksIn(text, block, needle, current)]));
  return rows.map((row) => (
    <div key={`${row.block}:${row.start}`} className="log-row" data-line={row.line ?? '↪'}>
      {pieces(text, row, marks.get(row.block) ?? [])}
    </div>
  ));
}
