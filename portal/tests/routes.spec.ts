// Whatever the API can do, a page does too, or the manual says that it needs the CLI.
import { globSync, readFileSync } from 'node:fs';
import { expect, test } from '@playwright/test';
import { call } from './ring';
import { CLI_ONLY, NOT_NEEDED } from './unused-routes';

const withoutNames = (text) => text.replaceAll(/\$\{[^}]*\}|\{\w+\}/g, '{}');

const files = globSync('src/**/*.{ts,tsx}').filter((file) => !file.endsWith('schema.d.ts'));
const SOURCE = withoutNames(files.map((file) => readFileSync(file, 'utf8')).join('\n'));

/** A path that no method precedes is a link or an upload, and counts for every method. */
function isCalled(method, path) {
  const typed = String.raw`(?:\b(get|put|post|patch|delete|head)['(,\s]+)?`;
  const calls = SOURCE.matchAll(new RegExp(`${typed}${RegExp.escape(withoutNames(path))}['"\`?]`, 'gi'));
  return calls.some(([, called]) => !called || called.toUpperCase() === method);
}

const names = (entry, method, path) => [path, `${method} ${path}`].some((it) => it.replace('/v1/', '') === entry);

test('each route is called by a page, or is listed with the reason why not', async () => {
  const { paths } = await call('GET', '/v1/openapi.json');
  const routes = Object.keys(paths).flatMap((path) =>
    Object.keys(paths[path]).map((verb) => [verb.toUpperCase(), path]),
  );
  const unused = routes.filter(([method, path]) => !isCalled(method, path));
  const listed = [CLI_ONLY, NOT_NEEDED].flatMap((groups) => Object.values(groups).flat());

  const unlisted = unused.filter(([method, path]) => !listed.some((entry) => names(entry, method, path)));
  expect(
    unlisted.map((route) => route.join(' ')),
    'call these, or list them in unused-routes.ts',
  ).toEqual([]);

  const outdated = listed.filter((entry) => !unused.some(([method, path]) => names(entry, method, path)));
  expect(outdated, 'these are called, or do not exist').toEqual([]);
});

test('the manual names all that needs the CLI', () => {
  const limits = readFileSync('../docs/start/portal.md', 'utf8').split('\n## Limits\n')[1].split('\n## ')[0];

  expect(Object.keys(CLI_ONLY).filter((words) => !limits.includes(words))).toEqual([]);
});
