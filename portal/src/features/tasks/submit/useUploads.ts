/** Uploads input files and folders, and enters them in the document. */

import { useEffect, useRef, useState } from 'react';
import { http, idempotencyKey } from '@/api/client';
import { uploadArtifact, type Stored } from '@/api/upload';
import { texts } from '@/i18n';
import { ENVIRONMENT_FOLDER } from '../document';
import { findDependencies, layoutFile, type Dependencies } from './dependencies';
import type { Draft } from './draft';
import { byPath, packFolder, type LeftOut } from './folder';
import type { ChangeStored, OpenUpload, Part, StoredDraft, UploadedCode } from './useStoredDraft';

const t = texts({
  sending: [(name: string) => `${name} is being uploaded.`, (name: string) => `正在上传 ${name}。`],
  failed: [
    (name: string) => `${name} was not uploaded. Choose it again, or cancel its upload.`,
    (name: string) => `${name} 未能上传。请重新选择，或取消该上传。`,
  ],
  elsewhere: [
    (name: string, project: string) => `${name} was uploaded to another project. Choose it again for ${project}.`,
    (name: string, project: string) => `${name} 上传到了其他项目。请为 ${project} 重新选择。`,
  ],
});

const REMOTE = /^(task:|data:|\w+:\/\/)/;

interface Transfer {
  size: number;
  sent: number;
  bytesPerSecond?: number;
  error?: unknown;
}

/** It has no `transfer` if the page was left while it was open. */
export type Upload = OpenUpload & { transfer?: Transfer };

/** Completes the input that names this file, or else adds one. */
function enter(draft: Draft, name: string, { digest, size_bytes }: Stored): Draft {
  const inputs = draft.keys(['inputs']);
  const value = (at: string | number, key: string): string => draft.string(['inputs', at, key]);
  const local = inputs.filter((at) => !REMOTE.test(value(at, 'from')) && value(at, 'folder') !== 'true');
  const index =
    local.find((at) => value(at, 'from').split(/[/\\]/).at(-1) === name) ??
    inputs.find((at) => value(at, 'path') === name);
  if (index === undefined) return draft.with(['inputs', inputs.length], { path: name, digest, size_bytes });
  const entered = draft
    .with(['inputs', index, 'digest'], digest)
    .with(['inputs', index, 'size_bytes'], size_bytes)
    .with(['inputs', index, 'folder'], undefined);
  // An input without a path gets one from its source.
  return value(index, 'path') ? entered.with(['inputs', index, 'from'], undefined) : entered;
}

/** Replaces the folders at `path`. The one at `.` stands for `workdir`. */
function enterFolder(draft: Draft, path: string, { digest, size_bytes }: Stored): Draft {
  const isRemote = (from: string): boolean => path === '.' && REMOTE.test(from);
  const rest = draft.without(
    'inputs',
    (value) => (value('path') || value('from')).replace(/\/$/, '') === path && !isRemote(value('from')),
  );
  const entered = rest.with(['inputs', rest.keys(['inputs']).length], { path, folder: true, digest, size_bytes });
  return path === '.' ? entered.with(['workdir'], undefined) : entered;
}

export function withoutEnvironmentFiles(draft: Draft): Draft {
  const others = draft.strings(['environment', 'inputs']);
  return draft
    .without('inputs', (value) => value('path').startsWith(ENVIRONMENT_FOLDER) && !others.includes(value('path')))
    .with(['environment', 'file'], undefined);
}

/** The environment's file, by its path in the user's folder, or `''`. */
export function environmentFile(draft: Draft): string {
  return draft.string(['environment', 'file']).replace(ENVIRONMENT_FOLDER, '');
}

/** The file that describes the environment. The others are those that it refers to. */
function mainFile(files: File[]): File | undefined {
  const patterns = [/^uv\.lock$/, /^pyproject\.toml$/, /\.ya?ml$/, /^requirements\.txt$/, /./];
  return patterns.flatMap((pattern) => files.filter(({ name }) => pattern.test(name)))[0];
}

function enterEnvironment(draft: Draft, name: string, isMain: boolean, { digest, size_bytes }: Stored): Draft {
  const path = ENVIRONMENT_FOLDER + name;
  const rest = draft.without('inputs', (value) => value('path') === path);
  const entered = rest.with(['inputs', rest.keys(['inputs']).length], { path, digest, size_bytes });
  return isMain ? entered.with(['environment', 'file'], path) : entered;
}

/** Hidden files do not count. */
function foldersOf(paths: string[]): string[] {
  const visible = paths.filter((path) => !/(^|\/)\.[^/]*$/.test(path));
  return [...new Set(visible.map((path) => path.slice(0, path.lastIndexOf('/') + 1)))];
}

interface Steps {
  choice: string;
  /** Makes the content. The chosen file then only names the upload. */
  pack?: () => Promise<Blob>;
  enter?: (draft: Draft, stored: Stored) => Draft;
  /** Called while the upload is still open, so that the form cannot be submitted before the uploads that this starts. */
  onStored?: (stored: Stored) => void;
}

export interface Uploads {
  open: Upload[];
  /** Why the draft cannot be submitted, as far as its uploads are the cause. */
  problems: string[];
  add: (files: File[]) => void;
  /** The folder becomes the run's directory, and its list of packages becomes the environment. */
  addCode: (files: File[]) => void;
  /** The folder keeps its name. */
  addData: (files: File[]) => void;
  addEnvironment: (files: File[]) => void;
  /** The code folder that was uploaded last. */
  code?: UploadedCode;
  /** What was left out of the last folder of each part. */
  leftOut: Partial<Record<Part, LeftOut>>;
  dismiss: (upload: Upload) => void;
  /** A project can use only the files that were uploaded to it, so they are sent again. */
  moveTo: (project: string) => void;
}

/** Throws if the restrictions that the draft has so far exclude this region. The rest of it may be incomplete. */
async function checkResidency(draft: Draft, project: string): Promise<void> {
  const residency = draft.strings(['placement', 'residency']);
  const classification = draft.string(['placement', 'classification']) || undefined;
  await http.POST('/v1/tasks:estimate', {
    headers: { 'X-Project': project },
    body: { name: 'upload', command: ['true'], placement: { residency, classification } },
  });
}

export function useUploads(project: string, kept: StoredDraft, change: ChangeStored): Uploads {
  const [transfers, setTransfers] = useState<Partial<Record<string, Transfer>>>({});
  const [leftOut, setLeftOut] = useState<Uploads['leftOut']>({});
  const { draft, code, finished } = kept;
  const stored = useRef(new Map<string, File>());
  const running = useRef(new Map<string, AbortController>());
  useEffect(() => {
    const all = running.current;
    return () => all.forEach((stop) => stop.abort());
  }, []);

  // Stored files wait here, and stay open, while the text is not valid YAML.
  const [arrived, setArrived] = useState<{ id: string; edit: (draft: Draft) => Draft }[]>([]);
  if (arrived.length > 0 && draft.editable) {
    change((before) => {
      const wanted = arrived.filter(({ id }) => before.open.some((upload) => upload.id === id));
      const open = before.open.filter(({ id }) => !wanted.some((upload) => upload.id === id));
      return { ...before, open, draft: wanted.reduce((edited, { edit }) => edit(edited), before.draft) };
    });
    setArrived([]);
  }

  const dismiss = ({ id }: OpenUpload): void => {
    running.current.get(id)?.abort();
    change((before) => ({ ...before, open: before.open.filter((upload) => upload.id !== id) }));
  };
  const replace = (choice: string): void => kept.open.filter((upload) => upload.choice === choice).forEach(dismiss);

  const start = async (chosen: File, part: Part, steps: Steps, to = project): Promise<void> => {
    const id = idempotencyKey();
    const stop = new AbortController();
    const update = (progress: Partial<Transfer>): void =>
      setTransfers((all) => ({ ...all, [id]: { size: chosen.size, sent: 0, ...all[id], ...progress } }));

    running.current.set(id, stop);
    update({});
    change((before) => ({ ...before, open: [...before.open, { id, part, name: chosen.name, choice: steps.choice }] }));

    try {
      const file = steps.pack ? new File([await steps.pack()], chosen.name) : chosen;
      await checkResidency(draft, to);
      stop.signal.throwIfAborted();
      update({ size: file.size });
      const began = performance.now();
      const result = await uploadArtifact(file, to, stop.signal, (sent) =>
        update({ sent, bytesPerSecond: Math.round((sent * 1000) / Math.max(performance.now() - began, 1)) }),
      );
      stored.current.set(result.digest, file);
      change((before) => {
        const projects = [...(before.finished[result.digest]?.projects ?? []), to];
        return { ...before, finished: { ...before.finished, [result.digest]: { name: chosen.name, projects } } };
      });
      setArrived((all) => [...all, { id, edit: (before) => steps.enter?.(before, result) ?? before }]);
      steps.onStored?.(result);
    } catch (error) {
      update({ error });
    } finally {
      running.current.delete(id);
    }
  };

  const addToEnvironment = (choice: string, path: string, file: File, isMain: boolean): void =>
    void start(file, 'code', { choice, enter: (before, result) => enterEnvironment(before, path, isMain, result) });

  const addCode = (files: File[]): void => {
    const [name] = files[0]?.webkitRelativePath.split('/') ?? [];
    if (!name) return;

    const all = byPath(files);
    const named = environmentFile(draft);
    // A file that the user has chosen or named stays. One that came with the previous folder goes with it.
    const isUploaded = draft.string(['environment', 'file']).startsWith(ENVIRONMENT_FOLDER);
    const isKept = named !== '' && !all.has(named) && (!isUploaded || named === kept.chosenEnvironment);
    let found: Dependencies | undefined;
    let paths: string[] = [];

    const pack = async (): Promise<Blob> => {
      const packed = await packFolder(files, false);
      setLeftOut((before) => ({ ...before, code: packed }));
      paths = packed.paths;
      found = isKept ? undefined : await findDependencies(all, named);
      return packed.archive;
    };
    const onStored = ({ digest }: Stored): void => {
      const uploaded = { name, digest, folders: foldersOf(paths), environment: found?.main };
      change((before) => ({ ...before, code: uploaded, chosenEnvironment: isKept ? named : undefined }));
      if (!found) return;

      for (const [path, file] of found.files) addToEnvironment('code', path, file, path === found.main);
      const layout = layoutFile(found, digest);
      if (found.hasProject) addToEnvironment('code', layout.name, layout, false);
    };

    replace('code');
    void start(new File([], name), 'code', {
      choice: 'code',
      pack,
      enter: (before, result) => {
        // The file of a copied task stays unless the folder has one of its own.
        const isReplaced = !isKept && (found !== undefined || named === code?.environment);
        return enterFolder(isReplaced ? withoutEnvironmentFiles(before) : before, '.', result);
      },
      onStored,
    });
  };

  const addData = (files: File[]): void => {
    const [name] = files[0]?.webkitRelativePath.split('/') ?? [];
    if (!name) return;

    const pack = async (): Promise<Blob> => {
      const packed = await packFolder(files, true);
      setLeftOut((before) => ({ ...before, data: packed }));
      return packed.archive;
    };

    const choice = `data ${name}`;
    replace(choice);
    void start(new File([], name), 'data', {
      choice,
      pack,
      enter: (before, result) => enterFolder(before, name, result),
    });
  };

  const addFile = (file: File): void => {
    const choice = `data ${file.name}`;
    replace(choice);
    void start(file, 'data', { choice, enter: (before, result) => enter(before, file.name, result) });
  };

  const addEnvironment = (files: File[]): void => {
    replace('environment');
    change((before) => ({ ...before, chosenEnvironment: mainFile(files)?.name }));
    for (const file of files) addToEnvironment('environment', file.name, file, file === mainFile(files));
  };

  const missingIn = (target: string): [digest: string, upload: { name: string }][] =>
    Object.entries(finished).filter(
      ([digest, { projects }]) => draft.text.includes(digest) && !projects.includes(target),
    );
  const moveTo = (to: string): void => {
    replace('project');
    for (const [digest] of missingIn(to)) {
      const file = stored.current.get(digest);
      if (file) void start(file, 'code', { choice: 'project' }, to);
    }
  };

  const open = kept.open.map((upload) => ({ ...upload, transfer: transfers[upload.id] }));
  const unfinished = open.map(({ name, transfer }) => (transfer && !transfer.error ? t.sending(name) : t.failed(name)));
  const elsewhere = missingIn(project).map(([, { name }]) => t.elsewhere(name, project));

  return {
    problems: open.length > 0 ? unfinished : elsewhere,
    open,
    code,
    leftOut,
    addCode,
    addData,
    dismiss,
    add: (files) => files.forEach(addFile),
    addEnvironment,
    moveTo,
  };
}
