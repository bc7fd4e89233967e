// Compresses Vite's output into node/interfaces/portal/dist, which the node embeds.
// With --check it changes nothing, and fails unless the committed files have the same content.
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join, relative } from 'node:path';
import process from 'node:process';
import { gunzipSync, gzipSync } from 'node:zlib';

const BUILD = 'build';
const DIST = '../node/interfaces/portal/dist';

/** Maps the relative path of each file below `folder` to its content. */
function read(folder) {
  const entries = existsSync(folder) ? readdirSync(folder, { recursive: true, withFileTypes: true }) : [];
  const paths = entries.filter((entry) => entry.isFile()).map((entry) => join(entry.parentPath, entry.name));
  return new Map(paths.map((path) => [relative(folder, path), readFileSync(path)]));
}

const built = new Map([...read(BUILD)].map(([name, content]) => [`${name}.gz`, content]));
const committed = read(DIST);
// Compressed bytes differ between versions of zlib, so compare the content.
const same = (name) =>
  built.has(name) && committed.has(name) && gunzipSync(committed.get(name)).equals(built.get(name));
const changed = [...new Set([...built.keys(), ...committed.keys()])].filter((name) => !same(name));

if (process.argv.includes('--check')) {
  if (changed.length > 0) {
    console.error(
      `node/interfaces/portal/dist does not match portal/src (${changed.length} files differ). Run: make portal`,
    );
    process.exit(1);
  }
} else {
  for (const name of changed) {
    const path = join(DIST, name);
    if (built.has(name)) {
      mkdirSync(dirname(path), { recursive: true });
      writeFileSync(path, gzipSync(built.get(name), { level: 9 }));
    } else {
      rmSync(path);
    }
  }
}
