/** The form's fields for what a task runs. */

import { DeleteOutlined, PlusOutlined } from '@ant-design/icons';
import { Button, Input, Segmented } from 'antd';
import { useState, type ReactNode } from 'react';
import { texts } from '@/i18n';
import { common } from '@/i18n/common';
import { joinWords, splitWords } from '../words';
import type { Draft } from './draft';
import { Field, Problems, useEditor, useTyped } from './fields';

const t = texts({
  kind: ['Kind of command', '命令形式'],
  script: ['Shell script', 'Shell 脚本'],
  command: ['Command', '命令'],
  scriptHint: [
    'Runs in a directory that holds the input files, and stops at the first command that fails.',
    '在包含输入文件的目录中运行，任一命令失败即停止。',
  ],
  commandHint: [
    'Runs without a shell. Quote arguments that contain spaces; call an input file as ./name.',
    '不经过 Shell 直接执行。含空格的参数请加引号；调用输入文件请写作 ./文件名。',
  ],
  serviceHint: ['It must listen on the port in $PORT.', '程序须监听 $PORT 指定的端口。'],
  addVariable: ['Add environment variable', '添加环境变量'],
  variable: ['Variable', '变量名'],
  value: ['Value', '值'],
  inYaml: ['Edit these environment variables in YAML.', '请在 YAML 中编辑这些环境变量。'],
  twice: ['A name appears twice; its last value counts.', '变量名重复，以最后一个值为准。'],
});

/** The command, or the nearest equivalent of `run`. */
function wordsOf(draft: Draft): string[] {
  const script = draft.string(['run']);
  return script ? ['sh', '-ec', script] : draft.strings(['command']);
}

interface CommandProps {
  asScript: boolean;
  hint: string;
  /** Fixes the kind, so that emptying a command does not turn its box into a script's. */
  onType: () => void;
}

function Command({ asScript, hint, onType }: CommandProps): ReactNode {
  const { draft, edit } = useEditor();
  const words = wordsOf(draft);
  const field = asScript ? 'run' : 'command';
  const [text, setText] = useTyped(asScript ? (words[2] ?? '') : joinWords(words), (typed) =>
    asScript ? typed : joinWords(splitWords(typed)),
  );
  const type = (typed: string): void => {
    onType();
    setText(typed);
    const value = asScript ? typed : splitWords(typed);
    edit((before) =>
      before.with([field], typed === '' ? undefined : value).with([asScript ? 'command' : 'run'], undefined),
    );
  };
  return (
    <Field field={field} label={asScript ? t.script : t.command} hint={hint}>
      {(control) => (
        <Input.TextArea
          {...control}
          className="code-input grows"
          spellCheck={false}
          autoCapitalize="off"
          rows={3}
          placeholder={asScript ? 'echo hello' : './train --epochs 20'}
          value={text}
          onChange={(event) => type(event.target.value)}
        />
      )}
    </Field>
  );
}

type Variable = [name: string, value: string];

function VariableRows(): ReactNode {
  const { draft, set } = useEditor();
  const named = (all: Variable[]): Variable[] => [...new Map(all.filter(([name]) => name !== ''))];
  const [rows, setRows] = useTyped(
    draft.keys(['env']).map((name): Variable => [`${name}`, draft.string(['env', name])]),
    named,
  );
  const change = (next: Variable[]): void => {
    setRows(next);
    set('env', named(next).length > 0 ? new Map(named(next)) : undefined);
  };
  return (
    <div className="field" data-field="env">
      {rows.map(([name, value], index) => (
        <div key={index} className="entry">
          <Input
            className="code-input grows"
            aria-label={t.variable}
            placeholder={t.variable}
            value={name}
            onChange={(event) => change(rows.with(index, [event.target.value.trim(), value]))}
          />
          <Input.TextArea
            className="code-input grows"
            aria-label={t.value}
            placeholder={t.value}
            rows={1}
            value={value}
            onChange={(event) => change(rows.with(index, [name, event.target.value]))}
          />
          <Button
            type="text"
            icon={<DeleteOutlined aria-hidden />}
            aria-label={`${common.remove} ${name}`}
            onClick={() => change(rows.toSpliced(index, 1))}
          />
        </div>
      ))}
      {named(rows).length < rows.filter(([name]) => name !== '').length && <small className="muted">{t.twice}</small>}
      <Problems field="env" />
      <Button className="add-entry" icon={<PlusOutlined aria-hidden />} onClick={() => setRows([...rows, ['', '']])}>
        {t.addVariable}
      </Button>
    </div>
  );
}

export function Variables(): ReactNode {
  return useEditor().draft.isFlat(['env']) ? <VariableRows /> : <small className="muted">{t.inYaml}</small>;
}

export function Program({ isService }: { isService: boolean }): ReactNode {
  const { draft, edit } = useEditor();
  const words = draft.strings(['command']);
  const isScript = words.length === 0;
  const [prefersScript, setPrefersScript] = useState(true);
  const asScript = prefersScript && isScript;
  const choose = (script: boolean): void => {
    setPrefersScript(script);
    if (!script || isScript) return;
    const isWrapped = words.length === 3 && /^(ba)?sh -e?c$/.test(`${words[0]} ${words[1]}`);
    edit((before) => before.with(['run'], isWrapped ? words[2] : joinWords(words)).with(['command'], undefined));
  };
  const kinds = [
    { value: true, label: t.script },
    { value: false, label: t.command },
  ];
  const hint = asScript ? t.scriptHint : t.commandHint;
  return (
    <div className="program">
      <Segmented size="small" aria-label={t.kind} options={kinds} value={asScript} onChange={choose} />
      <Command
        key={`${asScript}`}
        asScript={asScript}
        hint={isService ? `${t.serviceHint} ${hint}` : hint}
        onType={() => setPrefersScript(asScript)}
      />
    </div>
  );
}
