/** Packs a folder that the user chose as a tar archive, with the ignore rules of docs/data/files.md. */

import ignore, { type Ignore } from 'ignore';

const BLOCK_BYTES = 512;
/** The largest number in a ustar header. */
const OCTAL_MAX = 8 ** 11 - 1;
const IGNORE_FILES = ['.gitignore', '.causewayignore'];

const encoder = new TextEncoder();

/** Files by their path within the folder. */
export type Files = Map<string, File>;

/** Returns the files to send, and the outermost paths that are left out. */
async function select(files: Files, ignoreFiles: string[]): Promise<{ sent: Files; ignored: string[] }> {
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

async function entry(path: string, file: File): Promise<BlobPart[]> {
  // A browser does not reveal modes.
  const start = await file.slice(0, 4).text();
  const mode = start.startsWith('#!') || start === '\x7fELF' ? 0o755 : 0o644;
  const plain = [header(path, '0', file.size, mode, Math.floor(file.lastModified / 1000)), file, padding(file.size)];
  if (encoder.encode(path).length <= 100 && file.size <= OCTAL_MAX) return plain;
  const records = encoder.encode(paxRecord('path', path) + paxRecord('size', file.size));
  return [header('pax', 'x', records.length), records, padding(records.length), ...plain];
}

export interface Packed {
  archive: Blob;
  /** The number of files in it. */
  count: number;
  paths: string[];
  ignored: string[];
}

export function byPath(chosen: File[]): Files {
  const paths = chosen.map((file) => [file.webkitRelativePath.replace(/^[^/]*\//, ''), file] as const);
  return new Map(paths.sort(([a], [b]) => (a < b ? -1 : 1)));
}

/** The archive refers to the files, so they are not held in memory. */
async function pack({ sent, ignored }: { sent: Files; ignored: string[] }): Promise<Packed> {
  const parts: BlobPart[] = [];
  for (const [path, file] of sent) parts.push(...(await entry(path, file)));

  const archive = new Blob([...parts, new Uint8Array(2 * BLOCK_BYTES)]);
  return { archive, count: sent.size, paths: [...sent.keys()], ignored };
}

/** Ignore files have no effect on a data folder of which they would leave nothing. */
export async function packFolder(chosen: File[], isData: boolean): Promise<Packed> {
  const files = byPath(chosen);
  const selected = await select(files, IGNORE_FILES);
  const isEmptied = [...selected.sent.values()].every(({ name }) => name.startsWith('.'));
  return pack(isData && isEmptied ? await select(files, []) : selected);
}

/** What Git ignores in a dataset is usually the data itself, as with DVC, so only `.causewayignore` applies. */
export async function packDataset(chosen: File[]): Promise<Packed> {
  return pack(await select(byPath(chosen), ['.causewayignore']));
}
