import { keepPreviousData, useQuery } from '@tanstack/react-query';
import { useEffect, useState } from 'react';
import { body, http, type Schema } from '@/api/client';
import { language, texts } from '@/i18n';
import { chineseFieldProblem } from '@/i18n/notes';
import { problemOf } from '@/ui/numbers';
import { DOCUMENT_BYTES_MAX, pathOf, type Draft } from './draft';
import { withDerivedIndices } from './sweeps';

export const documentTexts = texts({
  tooLarge: [
    'A task document is limited to 128 KiB. Pass file contents as inputs.',
    '任务文档不能超过 128 KiB，文件内容请作为输入文件上传。',
  ],
  noFolder: ['Choose the code folder.', '请选择代码文件夹。'],
  notUploaded: ['Upload this input file.', '请上传该输入文件。'],
});

const TYPING_MS = 300;

export interface Problem {
  field: string;
  message: string;
  /** The node's English message, if `message` stands in for it. */
  original?: string;
  line?: number;
}

export interface Validation {
  problems: Problem[];
  warnings: string[];
  /** Set if the current text is valid. */
  document?: Schema['TaskSpec'];
  /** Whether the result is still that of an earlier text. */
  pending: boolean;
  error: unknown;
}

function locate({ field, message, line }: Schema['DocumentError'], draft: Draft): Problem {
  if (line == null) return { field, message, line: draft.lineOf(pathOf(field)) };
  // The parser reports a line, and names only the last part of the field.
  const named = draft.fieldsOn(line).find((candidate) => message.includes(`\`${pathOf(candidate).at(-1)}\``));
  return { field: named ?? field, message: message.replace(/^line \d+: /, ''), line };
}

/**
 * The form's budget is in whole units of the currency, so the node's advice on `amount_minor` would mislead. The form
 * marks text that it cannot read with a space at its end.
 */
function budgetProblem(field: string, draft: Draft): string | undefined {
  const typed = draft.string(['budget', 'amount_minor']);
  return field === 'budget.amount_minor' && typed.endsWith(' ') ? problemOf(typed, { scale: 2 }) : undefined;
}

function describe(error: Schema['DocumentError'], draft: Draft): Problem {
  const problem = locate(error, draft);
  if (error.message.startsWith('has no digest')) return { ...problem, message: documentTexts.notUploaded };
  if (error.message.startsWith('names a folder on your machine'))
    return { ...problem, message: documentTexts.noFolder };

  const message = budgetProblem(problem.field, draft);
  if (message) return { ...problem, message };
  if (language.get() !== 'zh') return problem;

  return { ...problem, message: chineseFieldProblem(problem.field, error.nearest), original: problem.message };
}

/** Has the node check the document after each pause in typing. */
export function useValidation(draft: Draft): Validation {
  const [text, setText] = useState(draft.text);
  useEffect(() => {
    const timer = setTimeout(() => setText(draft.text), TYPING_MS);
    return () => clearTimeout(timer);
  }, [draft.text]);
  const fits = text.length <= DOCUMENT_BYTES_MAX;
  const { data, error, isPlaceholderData } = useQuery({
    queryKey: ['task-validation', { text }],
    queryFn: async () => body(http.POST('/v1/tasks:validate', { body: { text: await withDerivedIndices(text) } })),
    placeholderData: keepPreviousData,
    enabled: fits,
    gcTime: 0,
  });
  if (!fits)
    return { problems: [{ field: '', message: documentTexts.tooLarge }], warnings: [], pending: false, error: null };

  const pending = text !== draft.text || isPlaceholderData || (!data && !error);
  const problems = (data?.errors ?? []).map((found) => describe(found, draft));
  return {
    problems,
    warnings: data?.warnings ?? [],
    document: (!pending && data?.valid && data.document) || undefined,
    pending,
    error,
  };
}
