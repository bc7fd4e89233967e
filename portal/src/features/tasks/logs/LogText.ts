/** A log in memory, in blocks of bounded size. No operation looks at more than a few blocks' text. */

import { dropOverwritten, render, safeCut, styleAtEnd, type Styled } from './terminal';

/** A longer line continues in the next row. */
const ROW_CHARS = 400;
const BLOCK_CHARS = 100 * ROW_CHARS;

export interface Block extends Styled {
  firstRow: number;
  rows: number;
  /** The number of the line that its first row belongs to, from 1. */
  firstLine: number;
  lineFeeds: number;
  /** Whether it starts in the middle of a line. */
  continues: boolean;
}

export interface Row {
  block: number;
  /** Offsets in the block's text. */
  start: number;
  end: number;
  /** Absent if the row continues a line. */
  line?: number;
}

/** Calls `visit` with the offsets of each row of a block's text. */
function eachRow(text: string, visit: (start: number, end: number) => void): void {
  for (let start = 0; start < text.length;) {
    const lineFeed = text.indexOf('\n', start);
    const lineEnd = lineFeed < 0 ? text.length : lineFeed;
    while (lineEnd - start > ROW_CHARS) {
      const cut = safeCut(text, start + ROW_CHARS);
      visit(start, cut);
      start = cut;
    }
    visit(start, lineEnd);
    start = lineEnd + 1;
  }
}

function blockAfter(previous: Block | undefined, output: string): Block {
  const styled = render(output, previous ? styleAtEnd(previous) : 0);
  let [rows, lineFeeds] = [0, 0];
  eachRow(styled.text, (_start, end) => {
    rows += 1;
    if (styled.text[end] === '\n') lineFeeds += 1;
  });
  return {
    ...styled,
    rows,
    lineFeeds,
    firstRow: previous ? previous.firstRow + previous.rows : 0,
    firstLine: previous ? previous.firstLine + previous.lineFeeds : 1,
    continues: previous ? (previous.text === '' ? previous.continues : !previous.text.endsWith('\n')) : false,
  };
}

export class LogText {
  /** Only the last block is ever replaced. */
  readonly blocks: Block[] = [blockAfter(undefined, '')];
  /** The number of bytes appended. */
  bytes = 0;
  readonly #decoder = new TextDecoder();
  /** The output behind the last block, which later output may complete or overwrite. */
  #open = '';

  /** The bytes may end inside a character, an escape sequence or a line. */
  append(bytes: Uint8Array): void {
    this.bytes += bytes.length;
    let open = this.#open + this.#decoder.decode(bytes, { stream: true });
    this.blocks.pop();
    while (open.length > BLOCK_CHARS) {
      let cut = open.lastIndexOf('\n', BLOCK_CHARS - 1) + 1;
      if (cut === 0) {
        const head = open.slice(0, BLOCK_CHARS);
        const visible = dropOverwritten(head);
        if (visible.length < head.length) {
          open = visible + open.slice(BLOCK_CHARS);
          continue;
        }
        cut = safeCut(open, BLOCK_CHARS);
      }
      this.blocks.push(blockAfter(this.blocks.at(-1), open.slice(0, cut)));
      open = open.slice(cut);
    }
    this.#open = open;
    this.blocks.push(blockAfter(this.blocks.at(-1), open.slice(0, safeCut(open, open.length))));
  }

  get rowCount(): number {
    const last = this.blocks.at(-1);
    return last ? last.firstRow + last.rows : 0;
  }

  get lineCount(): number {
    const last = this.blocks.at(-1);
    const isUnfinished = last?.text === '' ? last.continues : !last?.text.endsWith('\n');
    return last ? last.firstLine + last.lineFeeds - (isUnfinished ? 0 : 1) : 0;
  }

  /** Up to `count` rows from row `first`. */
  rows(first: number, count: number): Row[] {
    const rows: Row[] = [];
    this.blocks.forEach(({ text, firstRow, rows: length, firstLine, continues }, block) => {
      if (firstRow >= first + count || firstRow + length <= first) return;
      let [row, line] = [firstRow, firstLine];
      eachRow(text, (start, end) => {
        const startsLine = start === 0 ? !continues : text[start - 1] === '\n';
        if (row >= first && row < first + count) rows.push({ block, start, end, line: startsLine ? line : undefined });
        row += 1;
        if (text[end] === '\n') line += 1;
      });
    });
    return rows;
  }

  /** The row that shows the character at `offset` of a block. */
  rowAt(block: number, offset: number): number {
    const { text = '', firstRow = 0 } = this.blocks[block] ?? {};
    let row = firstRow - 1;
    eachRow(text, (start) => {
      if (start <= offset) row += 1;
    });
    return row;
  }

  /** The offsets of the matches that start in a block, ignoring case. The last may end in the next block. */
  matches(block: number, needle: string): number[] {
    if (!needle) return [];
    const text = (this.blocks[block]?.text ?? '') + (this.blocks[block + 1]?.text.slice(0, needle.length - 1) ?? '');
    const pattern = new RegExp(needle.replace(/[\\^$.*+?()[\]{}|]/g, '\\$&'), 'gi');
    const offsets = [];
    while (pattern.test(text)) offsets.push(pattern.lastIndex - needle.length);
    return offsets;
  }
}
