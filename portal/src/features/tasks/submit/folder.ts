/** Packs a folder that the user chose as a tar archive, with the ignore rules of docs/data/files.md. */

import ignore, { type Ignore } from 'ignore';
import { HEAD_BYTES, isCredential, isPublic } from './credentials';

const BLOCK_BYTES = 512;
/** The largest number in a ustar header. */
const OCTAL_MAX = 8 ** 11 - 1;
const IGNORE_FILES = ['.gitignore', '.causewayignore'];

const encoder = new TextEncoder();

/** Files by their path within the folder. */
export type Files = Map<string, File>;

interface Selected {
  sent: Files;
  /** The outermost paths that are left out. */
  ignored: string[];
}

async function select(files: Files, ignoreFiles: string[]): Promise<Selected> {
  const rules = new Map<string, Ignore>();
  for (const [path, file] of files) {
    if (ignoreFiles.includes(file.name)) rules.set(path, ignore({ ignoreCase: false }).add(await file.text()));
  }
  /** `folders` are those around `path`, innermost first. */
  const isIgnored = (path: string, folders: string[]): boolean => {
    if (path === '.causeway/') return true;
    const isTooling = /(^|\/)\.git\/?$/.test(path) || (path.endsWith('/') && files.has(`${path}pyvenv.cfg`));
    for (const name of ignoreFiles.toReversed()) {
      if (isTooling && name === '.gitignore') break;
      for (const folder of folders) {
        const below = path.slice(folder.length);
        const own = rules.get(folder + name);
        // The folders around the path are included, so only rules for the path itself count.
        const parents = below.replace(/\/$/, '').split('/').slice(0, -1);
        const included = parents.map((_, depth) => `!/${'*/'.repeat(depth + 1)}`);
        const verdict =
          own && ignore({ ignoreCase: false, allowRelativePaths: true }).add(own).add(included).test(below);
        if (verdict?.ignored || verdict?.unignored) return verdict.ignored;
      }
    }
    return isTooling;
  };
  const verdicts = new Map<string, boolean>();
  const isSent = ([path]: [string, File]): boolean => {
    const folders = [''];
    for (const name of path.split(/(?<=\/)/)) {
      const next = `${folders[0]}${name}`;
      if (!verdicts.has(next)) verdicts.set(next, isIgnored(next, folders));
      if (verdicts.get(next)) return false;
      folders.unshift(next);
    }
    return true;
  };
  const sent = new Map([...files].filter(isSent));
  return { sent, ignored: [...verdicts].flatMap(([path, ignored]) => (ignored ? [path] : [])) };
}

/** The `!` lines of each `.causewayignore`, by its folder. One that matches everything, such as `!src/**`, names nothing. */
async function namingLines(files: Files): Promise<Map<string, Ignore>> {
  const byFolder = new Map<string, Ignore>();
  for (const [path, file] of files) {
    if (file.name !== '.causewayignore') continue;
    const lines = (await file.text()).split(/[\r\n]/).filter((line) => /^!(?!(.*\/)?\*+\/?\s*$)/.test(line));
    byFolder.set(path.slice(0, -file.name.length), ignore({ ignoreCase: false, allowRelativePaths: true }).add(lines));
  }
  return byFolder;
}

/**
 * Which of the credentials `found` are left out. One is sent if it is named, or in a named folder that has only
 * credentials and their public parts. With `isNamed`, the chosen folder counts as named.
 */
async function withheld(all: Files, sent: Files, found: Set<string>, isNamed: boolean): Promise<string[]> {
  const lines = [...(await namingLines(all))];
  const isInLine = (path: string): boolean =>
    lines.some(([top, rules]) => path !== top && path.startsWith(top) && rules.test(path.slice(top.length)).unignored);
  const hasOnlyKeys = (folder: string): boolean =>
    [...sent].every(([path, file]) => !path.startsWith(folder) || found.has(path) || isPublic(file));
  if (isNamed && hasOnlyKeys('')) return [];

  return [...found].filter((path) => {
    const folders = [...path.matchAll(/\//g)].map(({ index }) => path.slice(0, index + 1));
    return !isInLine(path) && !folders.some((folder) => isInLine(folder) && hasOnlyKeys(folder));
  });
}

function header(name: string, type: '0' | 'x', size: number, mode = 0o644, modifiedS = 0): BlobPart {
  const block = new Uint8Array(BLOCK_BYTES);
  const write = (at: number, text: string): void => block.set(encoder.encode(text).subarray(0, 100), at);
  const octal = (value: number, digits: number): string =>
    Math.min(Math.max(0, value), OCTAL_MAX).toString(8).padStart(digits, '0');
  write(0, name);
  write(
    100,
    [octal(mode, 7), octal(0, 7), octal(0, 7), octal(size, 11), octal(modifiedS, 11), ' '.repeat(8)].join('\0'),
  );
  write(156, type);
  write(257, 'ustar\u000000');
  const checksum = block.reduce((sum, byte) => sum + byte, 0);
  write(148, `${octal(checksum, 6)}\0`);
  return block;
}

function padding(size: number): BlobPart {
  return new Uint8Array((BLOCK_BYTES - (size % BLOCK_BYTES)) % BLOCK_BYTES);
}

/** A pax record begins with its own length, including those digits. */
function paxRecord(key: string, value: string | number): string {
  const rest = ` ${key}=${value}\n`;
  const { length } = encoder.encode(rest);
  return `${length + `${length + `${length}`.length}`.length}${rest}`;
}

function entry(path: string, file: File, head: Uint8Array): BlobPart[] {
  // A browser does not reveal modes.
  const start = String.fromCharCode(...head.subarray(0, 4));
  const mode = start.startsWith('#!') || start === '\x7fELF' ? 0o755 : 0o644;
  const plain = [header(path, '0', file.size, mode, Math.floor(file.lastModified / 1000)), file, padding(file.size)];
  if (encoder.encode(path).length <= 100 && file.size <= OCTAL_MAX) return plain;
  const records = encoder.encode(paxRecord('path', path) + paxRecord('size', file.size));
  return [header('pax', 'x', records.length), records, padding(records.length), ...plain];
}

export interface LeftOut {
  ignored: string[];
  credentials: string[];
}

export interface Packed extends LeftOut {
  archive: Blob;
  /** The number of files in it. */
  count: number;
  paths: string[];
}

export function byPath(chosen: File[]): Files {
  const paths = chosen.map((file) => [file.webkitRelativePath.replace(/^[^/]*\//, ''), file] as const);
  return new Map(paths.sort(([a], [b]) => (a < b ? -1 : 1)));
}

/** The archive refers to the files, so they are not held in memory. */
async function pack(all: Files, { sent, ignored }: Selected, isNamed: boolean): Promise<Packed> {
  const entries = new Map<string, BlobPart[]>();
  const found = new Set<string>();
  for (const [path, file] of sent) {
    const head = new Uint8Array(await file.slice(0, HEAD_BYTES).arrayBuffer());
    entries.set(path, entry(path, file, head));
    if (await isCredential(file, head)) found.add(path);
  }

  const credentials = await withheld(all, sent, found, isNamed);
  for (const path of credentials) entries.delete(path);

  const archive = new Blob([...[...entries.values()].flat(), new Uint8Array(2 * BLOCK_BYTES)]);
  return { archive, count: entries.size, paths: [...entries.keys()], ignored, credentials };
}

/** Ignore files have no effect on a data folder of which they would leave nothing. */
export async function packFolder(chosen: File[], isData: boolean): Promise<Packed> {
  const files = byPath(chosen);
  const selected = await select(files, IGNORE_FILES);
  const isEmptied = [...selected.sent.values()].every(({ name }) => name.startsWith('.'));
  return pack(files, isData && isEmptied ? await select(files, []) : selected, isData);
}

/** What Git ignores in a dataset is usually the data itself, as with DVC, so only `.causewayignore` applies. */
export async function packDataset(chosen: File[]): Promise<Packed> {
  const files = byPath(chosen);
  return pack(files, await select(files, ['.causewayignore']), true);
}
