/** Uploads input files and folders, and enters them in the document. */

import { useEffect, useRef, useState } from 'react';
import { uploadArtifact, type Stored } from '@/api/upload';
import type { Draft } from './draft';
import { packFolder } from './folder';

const REMOTE = /^(task:|data:|\w+:\/\/)/;

export interface Upload {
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
  return draft
    .without('inputs', (value) => value('path').startsWith(ENVIRONMENT_FOLDER))
    .with(['environment', 'file'], undefined);
}

/** The file that describes the environment. The others are those that it refers to. */
function mainFile(files: File[]): File | undefined {
  const patterns = [/^uv\.lock$/, /^pyproject\.toml$/, /\.ya?ml$/, /^requirements\.txt$/, /./];
  return patterns.flatMap((pattern) => files.filter(({ name }) => pattern.test(name)))[0];
}

function enterEnvironment(draft: Draft, name: string, isMain: boolean, { digest, size_bytes }: Stored): Draft {
  const path = ENVIRONMENT_FOLDER + name;
  const entered = draft.with(['inputs', draft.keys(['inputs']).length], { path, digest, size_bytes });
  return isMain ? entered.with(['environment', 'file'], path) : entered;
}

export interface Uploads {
  /** Those in flight, and those that failed. */
  open: Upload[];
  add: (files: File[]) => void;
  /** A code folder becomes the run's directory, and a data folder keeps its name. */
  addFolder: (files: File[], isData: boolean) => void;
  addEnvironment: (files: File[]) => void;
  /** What ignore rules left out of the last folder. */
  ignored: string[];
  dismiss: (upload: Upload) => void;
  /** A project can use only the files that were uploaded to it, so they are sent again. */
  moveTo: (project: string) => void;
}

export function useUploads(project: string, draft: Draft, setDraft: (draft: Draft) => void): Uploads {
  const [open, setOpen] = useState<Upload[]>([]);
  const [ignored, setIgnored] = useState<string[]>([]);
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
  /** With `pack`, `chosen` only names the upload. */
  const start = async (
    chosen: File,
    to: string,
    onStored?: (draft: Draft, stored: Stored) => Draft,
    pack?: () => Promise<Blob>,
  ): Promise<void> => {
    const stop = new AbortController();
    const update = (change: Partial<Upload>): void =>
      setOpen((all) => all.map((upload) => (upload.stop === stop ? { ...upload, ...change } : upload)));
    running.current.add(stop);
    setOpen((all) => [...all, { file: chosen, sent: 0, stop }]);
    try {
      const file = pack ? new File([await pack()], chosen.name) : chosen;
      stop.signal.throwIfAborted();
      update({ file });
      const began = performance.now();
      const result = await uploadArtifact(file, to, stop.signal, (sent) =>
        update({ sent, bytesPerSecond: Math.round((sent * 1000) / Math.max(performance.now() - began, 1)) }),
      );
      stored.current.set(result.digest, file);
      if (onStored) setArrived((all) => [...all, (before) => onStored(before, result)]);
      dismiss({ stop });
    } catch (error) {
      update({ error });
    }
  };
  const addFolder = (files: File[], isData: boolean): void => {
    const [name] = files[0]?.webkitRelativePath.split('/') ?? [];
    if (!name) return;
    const pack = async (): Promise<Blob> => {
      const packed = await packFolder(files, isData);
      setIgnored(packed.ignored);
      return packed.archive;
    };
    void start(new File([], name), project, (before, result) => enterFolder(before, isData ? name : '.', result), pack);
  };
  const addEnvironment = (files: File[]): void => {
    for (const file of files)
      void start(file, project, (before, result) =>
        enterEnvironment(before, file.name, file === mainFile(files), result),
      );
  };
  return {
    open,
    addEnvironment,
    ignored,
    addFolder,
    dismiss,
    add: (files) =>
      files.forEach((file) => void start(file, project, (before, result) => enter(before, file.name, result))),
    moveTo: (to) => stored.current.forEach((file, digest) => draft.text.includes(digest) && void start(file, to)),
  };
}
