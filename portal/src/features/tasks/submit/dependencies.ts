/** Finds the files of a code folder that describe its Python environment, by the rules of the CLI. */

import type { Files } from './folder';

/** The most specific first. */
const USUAL_FILES = [
  'uv.lock',
  'poetry.lock',
  'environment.yml',
  'environment.yaml',
  'requirements.txt',
  'pyproject.toml',
];
const SETTINGS = ['uv.toml', 'poetry.toml', '.condarc', '.python-version'];
const METADATA = ['pyproject.toml', 'setup.py', 'setup.cfg', '.python-version'];
const LOCKS = ['uv.lock', 'poetry.lock'];

const PROJECT_FILE = /(^|\/)(pyproject\.toml|uv\.lock|poetry\.lock|setup\.py)$/;
const LIST = /\.(txt|in|pip)$/;
const PACKAGE = /\.(whl|zip|tar\.gz|tgz|tar\.bz2)$/;
/** A build may need these, but an edit of them changes no package. */
const PROSE = /(^|\/)(README|LICEN[SC]E|COPYING)[^/]*$/;
const COMPILERS = /ext[-_]modules|scikit_build|mesonpy|maturin|_rust|build\.py/;

export interface Dependencies {
  /** The path of the file that describes the environment. */
  main: string;
  /** That file, and those that it refers to. */
  files: Files;
  /** Whether the environment installs a project from the folder. */
  hasProject: boolean;
  /** Whether the installation copies or compiles code, so that an edit of the code needs a new build. */
  containsCode: boolean;
}

/** With a slash at its end, unless it is the code folder itself. */
function folderOf(path: string): string {
  return path.slice(0, path.lastIndexOf('/') + 1);
}

/** `undefined` for a path that leaves the code folder. */
function resolve(folder: string, word: string): string | undefined {
  const names: string[] = [];
  for (const name of `${folder}${word}`.split('/')) {
    if (name === '..' && names.pop() === undefined) return undefined;
    if (!['', '.', '..'].includes(name)) names.push(name);
  }
  return names.join('/');
}

/** The parts of a line that may be relative paths. */
function wordsOf(line: string): string[] {
  const words = line.replace(/^-[rcef]/, '').split(/["'=,;:@[\](){}\s]/);
  return words.filter((word) => word !== '' && !word.startsWith('/'));
}

async function usualFile(all: Files): Promise<string | undefined> {
  const name = USUAL_FILES.find((candidate) => all.has(candidate));
  // It may only hold the settings of tools.
  if (name === 'pyproject.toml' && !(await all.get(name)?.text())?.includes('dependencies')) return undefined;
  return name;
}

/** `named` is the file that the document already names. It takes precedence if the folder has it. */
export async function findDependencies(all: Files, named: string): Promise<Dependencies | undefined> {
  const main = all.has(named) ? named : await usualFile(all);
  if (!main) return undefined;

  const found: Dependencies = { main, files: new Map(), hasProject: false, containsCode: false };
  const add = (path: string): void => {
    const file = all.get(path);
    if (file) found.files.set(path, file);
  };
  const addProject = (folder: string): void => {
    found.hasProject = true;
    for (const name of METADATA) add(folder + name);
  };

  const addNamed = (path: string, line: string, isList: boolean): void => {
    const isIncluded = isList && /^(-r|-c|--requirement|--constraint)/.test(line);
    // Other kinds of files are never sent: a project's settings may also name secrets and data.
    if (!PROSE.test(path) && (isIncluded || LIST.test(path) || PACKAGE.test(path))) add(path);

    const folder = path && `${path}/`;
    if (/^-f|find-links/.test(line)) {
      for (const other of all.keys()) if (folderOf(other) === folder && PACKAGE.test(other)) add(other);
      return;
    }

    if (!all.has(`${folder}pyproject.toml`) && !all.has(`${folder}setup.py`)) return;
    const isEditable = /^-e|editable|develop|virtual/.test(line);
    const isCopied = !isEditable && (/path ?=|directory =|file:/.test(line) || (isList && /^\.|\//.test(line)));
    if (isEditable || isCopied) addProject(folder);
    found.containsCode ||= isCopied;
  };

  add(main);
  for (const name of SETTINGS) add(folderOf(main) + name);
  if (PROJECT_FILE.test(main)) {
    addProject(folderOf(main));
    for (const name of LOCKS) add(folderOf(main) + name);
  }

  // The loop also visits the files that it adds.
  for (const [path, file] of found.files) {
    if (PACKAGE.test(path)) continue;
    const text = await file.text();
    const isMetadata = METADATA.includes(file.name);
    const isList = !isMetadata && !LOCKS.includes(file.name);
    found.containsCode ||= isMetadata && COMPILERS.test(text);

    // pip's paths are relative to the file, or to the folder in which it runs.
    const bases = new Set([folderOf(path), ...(isList ? [''] : [])]);
    const lines = text.split('\n').map((line) => line.replace(/#.*/s, '').trim().replace(/^- +/, ''));
    for (const line of new Set(lines)) {
      if (line.includes('sha256:')) continue;
      const paths = wordsOf(line).flatMap((word) => [...bases].flatMap((base) => resolve(base, word) ?? []));
      for (const other of paths) addNamed(other, line, isList);
    }
  }
  return found;
}

/** The file that tells the build where the project's code is. `codeDigest` is that of the uploaded folder. */
export function layoutFile({ containsCode }: Dependencies, codeDigest: string): File {
  const layout = { code: containsCode ? codeDigest : null, current: '.', workdir: '.' };
  return new File([JSON.stringify(layout)], '.causeway-layout.json');
}
