/** Everything that the user has chosen in the form, as one record that lasts as long as its tab. */

import { useEffect, useState } from 'react';
import { withStorage } from '@/store';
import { Draft } from './draft';

/** The part of the form that shows an upload. */
export type Part = 'code' | 'data';

/** An upload that is in flight, has failed, or was cut off by a reload. */
export interface OpenUpload {
  id: string;
  part: Part;
  name: string;
  /** What it was chosen as. A new choice ends the uploads of the previous one. */
  choice: string;
}

export interface UploadedCode {
  name: string;
  digest: string;
  /** The folders that have files in them, each with a slash at its end. */
  folders: string[];
  /** The environment's file, if it was found in this folder. */
  environment?: string;
}

export interface StoredDraft {
  draft: Draft;
  /** Whether it starts from the earlier task's checkpoint, once the user has decided that. */
  resumes?: boolean;
  /** The code folder that was uploaded last. */
  code?: UploadedCode;
  /** The environment's file, if the user chose it apart from the code. */
  chosenEnvironment?: string;
  open: OpenUpload[];
  /** The finished uploads by their digests, with the projects that have them. */
  finished: Record<string, { name: string; projects: string[] }>;
}

export type ChangeStored = (change: (before: StoredDraft) => StoredDraft) => void;

/** The records as JSON, for a browser whose storage is blocked or full. */
const records = new Map<string, string>();

export function forgetDraft(key: string): void {
  records.delete(key);
  withStorage('sessionStorage', (storage) => storage.removeItem(key));
}

function load(key: string, initial: string): StoredDraft {
  const json = records.get(key) ?? withStorage('sessionStorage', (storage) => storage.getItem(key)) ?? '{}';
  const { text = initial, ...choices } = JSON.parse(json) as Partial<StoredDraft> & { text?: string };
  return { open: [], finished: {}, ...choices, draft: new Draft(text) };
}

function save(key: string, { draft, ...choices }: StoredDraft, initial: string): void {
  // An untouched text would hide later changes of its source.
  const json = JSON.stringify({ ...choices, text: draft.text === initial ? undefined : draft.text });

  // If the storage is full, it must not keep an older record.
  forgetDraft(key);
  records.set(key, json);
  withStorage('sessionStorage', (storage) => storage.setItem(key, json));
}

/** `prepare` edits the text once, when the form opens. */
export function useStoredDraft(
  key: string,
  initial: string,
  prepare: (draft: Draft) => Draft,
): [StoredDraft, ChangeStored] {
  const [stored, change] = useState(() => {
    const loaded = load(key, initial);
    return { ...loaded, draft: prepare(loaded.draft) };
  });
  useEffect(() => save(key, stored, initial), [key, stored, initial]);
  return [stored, change];
}
