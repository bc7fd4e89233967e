/** Uploads input files and folders, and enters them in the document. */

import { useEffect, useRef, useState } from 'react';
import { http } from '@/api/client';
import { uploadArtifact, type Stored } from '@/api/upload';
import { findDependencies, layoutFile, type Dependencies } from './dependencies';
import type { Draft } from './draft';
import { byPath, packFolder, type LeftOut } from './folder';

const REMOTE = /^(task:|data:|\w+:\/\/)/;

/** The part of the form that shows an upload. */
export type Part = 'code' | 'data';

export interface Upload {
  part: Part;
  file: File;
  sent: number;
  bytesPerSecond?: number;
  error?: unknown;
  stop: AbortController;
}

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

/** Where the files of an environment are among the inputs, as with the CLI. */
export const ENVIRONMENT_FOLDER = '.causeway-requirements/';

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

interface UploadedCode {
  name: string;
  digest: string;
  paths: string[];
  /** The environment's file, if it was found in this folder. */
  environment?: string;
}

interface Steps {
  /** Makes the content. The chosen file then only names the upload. */
  pack?: () => Promise<Blob>;
  enter?: (draft: Draft, stored: Stored) => Draft;
  /** Called while the upload is still open, so that the form cannot be submitted before the uploads that this starts. */
  onStored?: (stored: Stored) => void;
}

export interface Uploads {
  /** Those in flight, and those that failed. */
  open: Upload[];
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

export function useUploads(project: string, draft: Draft, setDraft: (draft: Draft) => void): Uploads {
  const [open, setOpen] = useState<Upload[]>([]);
  const [leftOut, setLeftOut] = useState<Uploads['leftOut']>({});
  const [code, setCode] = useState<UploadedCode>();
  const stored = useRef(new Map<string, File>());
  const running = useRef(new Set<AbortController>());
  useEffect(() => {
    const all = running.current;
    return () => all.forEach((stop) => stop.abort());
  }, []);

  // Stored files wait here while the text is not valid YAML.
  const [arrived, setArrived] = useState<((draft: Draft) => Draft)[]>([]);
  if (arrived.length > 0 && draft.editable) {
    setDraft(arrived.reduce((before, edit) => edit(before), draft));
    setArrived([]);
  }

  const dismiss = ({ stop }: Pick<Upload, 'stop'>): void => {
    stop.abort();
    running.current.delete(stop);
    setOpen((all) => all.filter((upload) => upload.stop !== stop));
  };
  const start = async (chosen: File, part: Part, steps: Steps, to = project): Promise<void> => {
    const stop = new AbortController();
    const update = (change: Partial<Upload>): void =>
      setOpen((all) => all.map((upload) => (upload.stop === stop ? { ...upload, ...change } : upload)));
    running.current.add(stop);
    setOpen((all) => [...all, { part, file: chosen, sent: 0, stop }]);
    try {
      const file = steps.pack ? new File([await steps.pack()], chosen.name) : chosen;
      await checkResidency(draft, to);
      stop.signal.throwIfAborted();
      update({ file });
      const began = performance.now();
      const result = await uploadArtifact(file, to, stop.signal, (sent) =>
        update({ sent, bytesPerSecond: Math.round((sent * 1000) / Math.max(performance.now() - began, 1)) }),
      );
      stored.current.set(result.digest, file);
      setArrived((all) => [...all, (before) => steps.enter?.(before, result) ?? before]);
      steps.onStored?.(result);
      dismiss({ stop });
    } catch (error) {
      update({ error });
    }
  };

  const addToEnvironment = (path: string, file: File, isMain: boolean): void =>
    void start(file, 'code', { enter: (before, result) => enterEnvironment(before, path, isMain, result) });

  const addCode = (files: File[]): void => {
    const [name] = files[0]?.webkitRelativePath.split('/') ?? [];
    if (!name) return;

    const all = byPath(files);
    const named = environmentFile(draft);
    // A file that the user has chosen from elsewhere stays. One that came with the previous folder goes with it.
    const isKept = named !== '' && named !== code?.environment && !all.has(named);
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
      setCode({ name, digest, paths, environment: found?.main });
      if (!found) return;

      for (const [path, file] of found.files) addToEnvironment(path, file, path === found.main);
      const layout = layoutFile(found, digest);
      if (found.hasProject) addToEnvironment(layout.name, layout, false);
    };
    void start(new File([], name), 'code', {
      pack,
      enter: (before, result) => enterFolder(isKept ? before : withoutEnvironmentFiles(before), '.', result),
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
    void start(new File([], name), 'data', { pack, enter: (before, result) => enterFolder(before, name, result) });
  };

  const addFile = (file: File): void =>
    void start(file, 'data', { enter: (before, result) => enter(before, file.name, result) });

  return {
    open,
    code,
    leftOut,
    addCode,
    addData,
    dismiss,
    add: (files) => files.forEach(addFile),
    addEnvironment: (files) => files.forEach((file) => addToEnvironment(file.name, file, file === mainFile(files))),
    moveTo: (to) =>
      stored.current.forEach((file, digest) => draft.text.includes(digest) && void start(file, 'code', {}, to)),
  };
}
