/**
 * Writes a task, or with `?kind=` a workspace or a service, by form or as YAML.
 *
 * - `?from=ID` starts from another task's document, and with `&output=PATH` makes a service of that result.
 * - `?service=NAME` edits a service.
 * - `?chip=MODEL&regions=A,B` enters a choice from the price list.
 */

import { FolderOpenOutlined } from '@ant-design/icons';
import { useQuery } from '@tanstack/react-query';
import { Alert, App, Button, Segmented } from 'antd';
import { useEffect, useMemo, useRef, useState, type ReactNode } from 'react';
import { useNavigate } from 'react-router';
import { api, body, http } from '@/api/client';
import { useAccess } from '@/api/session';
import { texts } from '@/i18n';
import { Page } from '@/ui/Page';
import { Loaded, Notice } from '@/ui/states';
import { useQueryParams } from '@/ui/url';
import { canResume, type Submitted } from '../commands';
import { toYaml } from '../document';
import { CurrentProject } from '../ProjectList';
import { documentOfService, resultFolder, serviceOfResult } from '../services/documents';
import { target } from '../services/service';
import { FullStore } from '../storage/FullStore';
import { taskPath, type Task } from '../task';
import { Warning } from './Cautions';
import { DOCUMENT_BYTES_MAX, Draft, readText } from './draft';
import { EditorContext, isWithin } from './fields';
import { AllInputs } from './Files';
import { asTask, firstText, kindLabel, KINDS, LISTS, nameOfCopy, type Kind } from './kinds';
import { CHIP_KEYS } from './Requirements';
import { Review } from './Review';
import './submit.css';
import { withoutDerivedIndices } from './sweeps';
import { TaskForm } from './TaskForm';
import { TemplateMenu } from './TemplateMenu';
import { TEMPLATES } from './templates';
import { forgetDraft, useStoredDraft } from './useStoredDraft';
import { useUploads } from './useUploads';
import { documentTexts, useValidation, type Problem } from './useValidation';
import { selectLine, YamlEditor } from './YamlEditor';

const t = texts({
  task: ['New task', '新建任务'],
  workspace: ['New workspace', '新建工作空间'],
  service: ['New service', '新建服务'],
  tasks: ['Runs', '任务'],
  workspaces: ['Workspaces', '工作空间'],
  services: ['Services', '服务'],
  edit: [(name: string) => `Edit ${name}`, (name: string) => `编辑 ${name}`],
  result: [
    (folder: string) =>
      `The result is in ${folder}/. The service has the task's code, environment and chips. Replace the script with the one that serves your model.`,
    (folder: string) => `结果位于 ${folder}/ 中。服务沿用原任务的代码、环境和加速卡。请将脚本改为启动模型服务的命令。`,
  ],
  forgotten: ['This service cannot be edited now', '该服务暂时无法编辑'],
  forgottenWhy: [
    'Its settings are read from a replica, and none is stored. Restart the service, then edit it.',
    '服务的配置需要从副本读取，但目前没有保留任何副本。请先重启服务，再进行编辑。',
  ],
  kind: ['Kind of work', '类型'],
  editor: ['Editor', '编辑方式'],
  form: ['Form', '表单'],
  open: ['Open file', '打开文件'],
  notText: ['This file is not text in UTF-8 or UTF-16.', '该文件不是 UTF-8 或 UTF-16 编码的文本。'],
  replaced: ['Your earlier document was replaced.', '之前的文档已被替换。'],
  undo: ['Undo', '撤销'],
  noForm: ['The form is available once the text is valid YAML.', '文本成为有效的 YAML 之后才能使用表单。'],
});

/** An empty `model` stands for no chips. */
function withChip(draft: Draft, model?: string, regions?: string): Draft {
  if (model === undefined || !draft.editable) return draft;
  const count = Number(draft.string(['resources', 'chips', 'count'])) || 1;
  const chosen = CHIP_KEYS.reduce((before, key) => before.with(['resources', key], undefined), draft).with(
    ['resources', 'chips'],
    model ? { model, count } : undefined,
  );
  return chosen.with(['placement', 'regions'], regions ? regions.split(',') : undefined);
}

interface ComposerProps {
  kind: Kind;
  initial: string;
  project: string;
  /** The task from whose checkpoint the new one can start. */
  earlier?: Task;
  /** The name of the service that is being edited. */
  edited?: string;
  /** Names what `initial` was made from, unless the form starts empty. Each source has a draft of its own. */
  source?: string;
  note?: string;
}

function Composer({ kind, project, earlier, edited, source, note, ...props }: ComposerProps): ReactNode {
  const [initial] = useState(props.initial);
  const navigate = useNavigate();
  const { message, notification } = App.useApp();
  const [params, change] = useQueryParams();
  const key = `causeway.form ${useAccess().user} ${source ?? kind}`;
  const [stored, changeStored] = useStoredDraft(key, initial, (first) => withChip(first, params.chip, params.regions));
  const { draft } = stored;
  const edit = (apply: (before: Draft) => Draft): void =>
    changeStored((before) => ({ ...before, draft: apply(before.draft) }));
  const [replaced, setReplaced] = useState<Draft>();
  const picker = useRef<HTMLInputElement>(null);
  // A reload must not enter the choice again.
  useEffect(() => {
    if (params.chip !== undefined) change({ chip: null, regions: null });
  });

  const validation = useValidation(useMemo(() => asTask(draft, kind), [draft, kind]));
  const uploads = useUploads(project, stored, changeStored);
  const asYaml = params.mode === 'yaml' || !draft.editable;
  // Otherwise the form would appear as soon as the text is repaired.
  useEffect(() => {
    if (asYaml && params.mode !== 'yaml') change({ mode: 'yaml' });
  });

  const replace = (text: string): void => {
    if (draft.text !== initial && !TEMPLATES.some((template) => template.text === draft.text)) setReplaced(draft);
    edit(() => new Draft(text));
  };
  const open = (file: File): void => {
    // In UTF-16, a document takes up to twice its size.
    if (file.size > 2 * DOCUMENT_BYTES_MAX) void message.error(documentTexts.tooLarge);
    else readText(file).then(replace, () => message.error(t.notText));
  };
  const locate = (problem: Problem): void => {
    const fields = [...document.querySelectorAll<HTMLElement>('[data-field]')];
    const field = !asYaml && fields.find(({ dataset }) => isWithin(problem, dataset.field ?? ''));
    if (field) {
      field.closest('.fold')?.setAttribute('open', '');
      return field.querySelector<HTMLElement>('input:not([hidden]), textarea, button')?.focus();
    }

    change({ mode: 'yaml' });
    setTimeout(() => selectLine(problem.line ?? 1), asYaml ? 0 : 200);
  };
  const chooseProject = (name: string): void => {
    change({ project: name });
    uploads.moveTo(name);
  };
  const leave = (path: string): void => {
    forgetDraft(key);
    void navigate(path);
  };
  const show = (task: Submitted): void => {
    for (const text of task.warnings ?? [])
      if (!validation.warnings.includes(text)) notification.warning({ title: <Warning text={text} />, duration: 0 });
    leave(taskPath(task.id));
  };
  const undo = (before: Draft): void => {
    edit(() => before);
    setReplaced(undefined);
  };

  const modes = [
    { value: 'form', label: t.form, disabled: !draft.editable, title: draft.editable ? undefined : t.noForm },
    { value: 'yaml', label: 'YAML' },
  ];
  const actions = (
    <>
      {!source && (
        <Segmented
          aria-label={t.kind}
          options={KINDS.map((value) => ({ value, label: kindLabel(value) }))}
          value={kind}
          onChange={(chosen) => change({ kind: chosen })}
        />
      )}
      <Segmented
        aria-label={t.editor}
        options={modes}
        value={asYaml ? 'yaml' : 'form'}
        onChange={(mode) => change({ mode: mode === 'yaml' ? mode : null })}
      />
      {kind === 'task' && <TemplateMenu draft={draft} onChoose={replace} />}
      <Button icon={<FolderOpenOutlined aria-hidden />} onClick={() => picker.current?.click()}>
        {t.open}
      </Button>
      <input
        ref={picker}
        type="file"
        accept=".yaml,.yml,.json"
        hidden
        onChange={({ target }) => {
          if (target.files?.[0]) open(target.files[0]);
          target.value = '';
        }}
      />
    </>
  );
  return (
    <Page title={edited ? t.edit(edited) : t[kind]} back={{ to: LISTS[kind], label: t[`${kind}s`] }} actions={actions}>
      <FullStore />
      {note && <Alert type="info" showIcon title={note} />}
      {replaced && (
        <Alert
          type="info"
          showIcon
          title={t.replaced}
          closable={{ onClose: () => setReplaced(undefined) }}
          action={
            <Button size="small" onClick={() => undo(replaced)}>
              {t.undo}
            </Button>
          }
        />
      )}
      <div className="with-aside composer">
        <EditorContext value={{ draft, problems: validation.problems, edit }}>
          <div className="stack">
            {asYaml && <YamlEditor />}
            {asYaml && <AllInputs uploads={uploads} />}
            {!asYaml && <TaskForm kind={kind} project={project} uploads={uploads} isNamed={Boolean(edited)} />}
          </div>
        </EditorContext>
        <Review
          kind={kind}
          draft={draft}
          onStarted={leave}
          project={project}
          onProject={chooseProject}
          earlier={earlier}
          edited={edited}
          validation={validation}
          uploads={uploads}
          resumes={stored.resumes}
          onResumes={(resumes) => changeStored((before) => ({ ...before, resumes }))}
          onLocate={locate}
          onSubmitted={show}
        />
      </div>
    </Page>
  );
}

/** With `output`, it makes a service of that result. */
function Copy({ from, output, project }: { from: string; output?: string; project: string }): ReactNode {
  const task = api.useQuery('get', '/v1/tasks/{id}', { params: { path: { id: from } } });
  const copy = useQuery({
    queryKey: ['task-copy', from],
    queryFn: async () => {
      const { document: spec } = await body(http.GET('/v1/tasks/{id}/document', { params: { path: { id: from } } }));
      return { spec, text: await withoutDerivedIndices(toYaml({ ...spec, name: nameOfCopy(spec.name) })) };
    },
    staleTime: 'static',
    gcTime: 0,
  });
  return (
    <Loaded query={copy}>
      {({ spec, text }) => (
        <Loaded query={task}>
          {(earlier) =>
            output ? (
              <Composer
                kind="service"
                initial={serviceOfResult(earlier, spec, output)}
                source={`${from} ${output}`}
                note={t.result(resultFolder(output))}
                project={project}
              />
            ) : (
              <Composer
                kind="task"
                initial={text}
                source={from}
                project={project}
                earlier={canResume(earlier, spec) ? earlier : undefined}
              />
            )
          }
        </Loaded>
      )}
    </Loaded>
  );
}

function EditService({ project, name }: { project: string; name: string }): ReactNode {
  const query = useQuery({
    queryKey: ['service-document', project, name],
    queryFn: async () => {
      const service = await body(http.GET('/v1/services/{service}', target({ project, name })));
      return { version: service.version, text: await documentOfService(service) };
    },
    // It is read once each time the form opens.
    staleTime: 'static',
    gcTime: 0,
  });
  return (
    <Loaded query={query}>
      {({ version, text }) =>
        text === null ? (
          <Notice title={t.forgotten}>{t.forgottenWhy}</Notice>
        ) : (
          <Composer
            kind="service"
            initial={text}
            source={`${project} ${name} ${version}`}
            edited={name}
            project={project}
          />
        )
      }
    </Loaded>
  );
}

export default function NewTask(): ReactNode {
  const [{ from, output, service, ...params }] = useQueryParams();
  const kind = KINDS.find((name) => name === params.kind) ?? 'task';
  return (
    <CurrentProject permission="submit">
      {(project) => {
        if (service) return <EditService key={`${project} ${service}`} project={project} name={service} />;
        if (from) return <Copy key={`${from} ${output}`} from={from} output={output} project={project} />;
        return <Composer key={kind} kind={kind} initial={firstText(kind)} project={project} />;
      }}
    </CurrentProject>
  );
}
