import type { ReactNode } from 'react';
import { texts } from '@/i18n';
import { Draft } from './draft';
import { useEditor } from './fields';

const t = texts({ label: ['Task document', '任务文档'] });

const ID = 'task-yaml';
const LINES_MIN = 20;
const NUMBERED_LINES_MAX = 5000;

/** Selects a line of the editor, counted from 1. */
export function selectLine(line: number): void {
  const editor = document.getElementById(ID);
  if (!(editor instanceof HTMLTextAreaElement)) return;
  const lines = editor.value.split('\n', line);
  const end = lines.join('\n').length;
  editor.setSelectionRange(end - (lines.at(-1)?.length ?? 0), end);
  editor.focus({ preventScroll: true });
  editor.previousElementSibling?.children[line - 1]?.scrollIntoView({ block: 'center' });
}

/** A text area with line numbers, which mark the lines that have a problem. */
export function YamlEditor(): ReactNode {
  const { draft, problems, edit } = useEditor();
  const count = draft.text.split('\n', NUMBERED_LINES_MAX).length;
  const marked = new Set(problems.map(({ line }) => line));
  return (
    <div className="panel yaml-editor">
      <div aria-hidden>
        {Array.from({ length: count }, (_, index) => (
          <div key={index} className={marked.has(index + 1) ? 'tone-danger' : undefined}>
            {index + 1}
          </div>
        ))}
      </div>
      <textarea
        id={ID}
        className="mono"
        aria-label={t.label}
        aria-invalid={problems.length > 0}
        wrap="off"
        spellCheck={false}
        autoCapitalize="off"
        rows={Math.max(LINES_MIN, count + 1)}
        value={draft.text}
        onChange={({ target: { value } }) => edit(() => new Draft(value))}
      />
    </div>
  );
}
