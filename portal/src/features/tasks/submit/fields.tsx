/** Form controls that each edit one field of the document. */

import { Input, Select } from 'antd';
import { createContext, useContext, useId, useState, type ReactNode } from 'react';
import { NodeDetail } from '@/ui/NodeDetail';
import { Draft, pathOf } from './draft';
import type { Problem } from './useValidation';

export interface Editor {
  draft: Draft;
  problems: Problem[];
  edit: (change: (draft: Draft) => Draft) => void;
}

export const EditorContext = createContext<Editor>({ draft: new Draft(''), problems: [], edit: () => undefined });

export function useEditor(): Editor & { set: (field: string, value: unknown) => void } {
  const editor = useContext(EditorContext);
  return { ...editor, set: (field, value) => editor.edit((draft) => draft.with(pathOf(field), value)) };
}

export function isWithin(problem: Problem, field: string): boolean {
  return problem.field === field || problem.field.startsWith(`${field}.`) || problem.field.startsWith(`${field}[`);
}

export function Problems({ id, field }: { id?: string; field: string }): ReactNode {
  return (
    <div id={id} className="field-problems">
      {useEditor()
        .problems.filter((problem) => isWithin(problem, field))
        .map((problem, index) => (
          <div key={index}>
            {problem.message}
            <NodeDetail>{problem.original}</NodeDetail>
          </div>
        ))}
    </div>
  );
}

interface FieldProps {
  field: string;
  label: string;
  hint?: string;
  /** Shown in place of the node's message. */
  error?: string;
  placeholder?: string;
}

interface ControlProps {
  id: string;
  status?: 'error';
  'aria-invalid': boolean;
  'aria-describedby': string;
}

export function Field({
  field,
  label,
  hint,
  error,
  children,
}: FieldProps & { children: (control: ControlProps) => ReactNode }): ReactNode {
  const id = useId();
  const invalid = useEditor().problems.some((problem) => isWithin(problem, field));
  return (
    <div className="field" data-field={field}>
      <label htmlFor={id}>{label}</label>
      {children({
        id,
        status: invalid ? 'error' : undefined,
        'aria-invalid': invalid,
        'aria-describedby': `${id}-notes`,
      })}
      <div id={`${id}-notes`}>
        {error ? <small className="field-problems">{error}</small> : <Problems field={field} />}
        {hint && <small className="muted">{hint}</small>}
      </div>
    </div>
  );
}

/** Keeps what was typed, such as `1.` or an open quote, for as long as the document has the value that it stands for. */
export function useTyped<T>(stored: T, canonical: (typed: T) => T): [T, (typed: T) => void] {
  const [typed, setTyped] = useState(stored);
  return [JSON.stringify(canonical(typed)) === JSON.stringify(stored) ? typed : stored, setTyped];
}

function amount(text: string): string | number {
  return /^\s*\d{1,15}(\.\d*)?\s*$/.test(text) ? Number(text) : text.trim();
}

/** With `numeric`, digits are written as a number. Other text is left for the node to read or refuse. */
export function TextField({
  numeric,
  disabled,
  ...props
}: FieldProps & { numeric?: boolean; disabled?: boolean }): ReactNode {
  const { draft, set } = useEditor();
  const read = numeric ? amount : String;
  const [text, setText] = useTyped(draft.string(pathOf(props.field)), (typed) => `${read(typed)}`);
  const type = (typed: string): void => {
    setText(typed);
    set(props.field, read(typed) === '' && props.field !== 'name' ? undefined : read(typed));
  };
  return (
    <Field {...props}>
      {(control) => (
        <Input
          {...control}
          autoComplete="off"
          spellCheck={false}
          disabled={disabled}
          placeholder={props.placeholder}
          value={text}
          onChange={(event) => type(event.target.value)}
        />
      )}
    </Field>
  );
}

export interface Option {
  value: string;
  label: string;
}

export function SelectField({ options, ...props }: FieldProps & { options: Option[] }): ReactNode {
  const { draft, set } = useEditor();
  return (
    <Field {...props}>
      {(control) => (
        <Select<string>
          {...control}
          allowClear
          placeholder={props.placeholder}
          options={options}
          value={draft.string(pathOf(props.field)) || undefined}
          onChange={(value) => set(props.field, value)}
        />
      )}
    </Field>
  );
}

/** A list of names. */
export function ListField({ options, ...props }: FieldProps & { options: string[] }): ReactNode {
  const { draft, set } = useEditor();
  return (
    <Field {...props}>
      {(control) => (
        <Select<string[]>
          {...control}
          mode="tags"
          tokenSeparators={[',', '，', ' ']}
          placeholder={props.placeholder}
          options={options.map((value) => ({ value }))}
          value={draft.strings(pathOf(props.field))}
          onChange={(values) => set(props.field, values.length > 0 ? values : undefined)}
        />
      )}
    </Field>
  );
}
