import { useEffect, useState } from 'react';
import type { LogText } from './LogText';
import { pacer } from './pace';

export interface Match {
  block: number;
  offset: number;
}

export interface Search {
  needle: string;
  total: number;
  /** Whether every block has been searched once. */
  done: boolean;
  /** The match with this index, from 0. */
  find: (index: number) => Match | undefined;
}

interface Counts {
  needle: string;
  counts: number[];
  done: boolean;
}

const NOTHING: Counts = { needle: '', counts: [], done: false };

/** Counts the matches in each block, in the background and as the log grows. */
export function useSearch(text: LogText, needle: string): Search {
  const [result, setResult] = useState(NOTHING);

  useEffect(() => {
    if (!needle) return undefined;
    const counts: number[] = [];
    let [stopped, searchedBytes] = [false, -1];
    const search = async (): Promise<void> => {
      const pace = pacer();
      while (!stopped) {
        if (searchedBytes !== text.bytes) {
          searchedBytes = text.bytes;
          // The last block may have changed, and with it a match that starts in the one before.
          counts.splice(-2);
          const { length } = text.blocks;
          while (counts.length < length && !stopped) {
            counts.push(text.matches(counts.length, needle).length);
            await pace();
          }
          if (!stopped) setResult({ needle, counts: [...counts], done: true });
        }
        await new Promise((resolve) => setTimeout(resolve, 250));
      }
    };
    void search();
    return () => {
      stopped = true;
    };
  }, [text, needle]);

  const { counts, done } = result.needle === needle ? result : NOTHING;
  const find = (index: number): Match | undefined => {
    let rest = index;
    for (const [block, count] of counts.entries()) {
      if (rest < count) return { block, offset: text.matches(block, needle)[rest] ?? 0 };
      rest -= count;
    }
    return undefined;
  };
  return { needle, total: counts.reduce((sum, count) => sum + count, 0), done, find };
}
