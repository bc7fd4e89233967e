import type { ReactNode } from 'react';
import { language } from '@/i18n';
import { chineseNote } from '@/i18n/notes';

/** The node's own words, which are in English. A Chinese page folds them away. */
export function NodeDetail({ children }: { children: ReactNode }): ReactNode {
  if (!children) return null;
  if (language.get() !== 'zh') return <div>{children}</div>;
  return (
    <details className="node-detail">
      <summary>技术详情（英文）</summary>
      <div lang="en">{children}</div>
    </details>
  );
}

/** A message of the node that has no code. A Chinese page shows its translation or else `fallback`, above the original. */
export function NodeNote({ text, fallback }: { text: string; fallback?: string }): ReactNode {
  return (
    <>
      {language.get() === 'zh' && (chineseNote(text) ?? fallback)}
      <NodeDetail>{text}</NodeDetail>
    </>
  );
}
