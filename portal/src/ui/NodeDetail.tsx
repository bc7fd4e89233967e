import type { ReactNode } from 'react';
import { language } from '@/i18n';

/** The node's own words, which are in English. In Chinese they are marked as the original. */
export function NodeDetail({ children }: { children: ReactNode }): ReactNode {
  if (!children) return null;
  return (
    <div>
      {language.get() === 'zh' && '节点原文：'}
      <span lang="en">{children}</span>
    </div>
  );
}
