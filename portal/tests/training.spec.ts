// A first training job: from the price list to its files, through a failure, and on from its checkpoint.
import { execFileSync } from 'node:child_process';
import { chooseFolder, expect, expectAccessible, MARKUP, openAs, submit, test, unfold } from './fixtures';
import { call, PASSWORD } from './ring';

const fact = (within, label) => within.locator(`dt:text-is("${label}") + dd`);
const figure = (page, label) => page.locator(`.stat > span:text-is("${label}") + strong`);
const status = (page) => page.locator('.page-header .status');
const button = (within, name) => within.getByRole('button', { name, exact: true });
const script = (page) => page.getByRole('textbox', { name: 'Shell script' });

/** Downloads a tar archive, and returns the content of its files. */
async function unpacked(page, control) {
  const download = page.waitForEvent('download');
  await control.click();
  return execFileSync('tar', ['-xOf', await (await download).path()], { encoding: 'utf8' });
}

test('a folder runs on a chip from the price list, stops at a failure, and leaves its model to fetch', async ({
  page,
  expectedErrors,
}, info) => {
  // The node is busy until it has fetched the archive.
  expectedErrors.push(/reports\?fetch=/);
  await page.setViewportSize({ width: 1366, height: 800 });
  await openAs(page, 'submitter', '/resources');
  await expect(page.getByRole('row', { name: /L40S/ })).toContainText(/In \d+ (h|min)/);
  await expect(page.getByRole('row', { name: /H800/ }).getByText(/^[\d.]+ CNY$/)).toBeInViewport({
    ratio: 1,
  });
  await page.getByRole('button', { name: /^Run H800/ }).click();

  await script(page).fill('./train.sh\nls missing\necho unreachable');
  const deep = `src/${'模块'.repeat(20)}/net.py`;
  await chooseFolder(page, 'Choose the code folder', info.outputPath('code'), {
    'train.sh': `#!/bin/sh\ncat ${deep} out/kept set/rows .env.example .pgpass\nstat -c %Y train.sh\nls .env .git out/old.log out/.netrc tls.key 2>/dev/null\necho weights > model.pt\n`,
    [deep]: 'deep\n',
    '.gitignore': '.env\nout/\n*.log\n',
    '.causewayignore': '!out/\n!.pgpass\n',
    '.env': 'KEY=1',
    '.env.example': 'template\n',
    '.pgpass': 'named\n',
    'out/.netrc': 'login',
    'tls.key': '-----BEGIN PRIVATE KEY-----',
    '.git/HEAD': 'main',
    'out/kept': 'kept\n',
    'out/old.log': 'old',
  });
  await expect(page.getByText('Left out by ignore rules (3): .env, .git/, out/old.log')).toBeVisible();
  await expect(page.getByText('Credentials are not sent: out/.netrc, tls.key.')).toBeVisible();
  await unfold(page, 'Data and models');
  await chooseFolder(page, 'Add a data folder', info.outputPath('set'), { '.gitignore': '*', rows: 'rows\n' });
  await expect(page.getByLabel('Path of the input')).toHaveValue('set');
  await expect(page.getByText('No output is named. New files stay')).toBeVisible();
  await button(page, 'Get offers').click();
  const dialog = page.getByRole('dialog');
  await expect(fact(dialog, 'Chips')).toContainText('1 × H800');
  await expect(fact(dialog, 'Memory')).toHaveText(/^\d{2,}[.\d]* GiB automatic/);
  await expect(fact(dialog, 'Time limit')).toHaveText('1 h');
  await expect(dialog).toContainText(/The task costs at most [\d,.]+ CNY in total/);
  await expect(dialog.getByText('CNY').filter({ visible: true })).toHaveCount(1);
  await button(dialog, 'Run in dalian').click();

  await expect(status(page)).toHaveText('Failed');
  await expect(page.getByRole('region', { name: 'Program' })).toContainText('./train.sh');
  const lines = page.getByRole('group', { name: 'Standard output' }).locator('.log-row');
  await expect(lines).toHaveText(['deep', 'kept', 'rows', 'template', 'named', '1700000000']);
  await expect(page.getByRole('region', { name: 'Files left behind' })).toContainText('model.pt');
  await expectAccessible(page);
  expect(await unpacked(page, button(page, 'Download Files left behind'))).toBe('weights\n');
});

test("the form starts folded, and follows the code folder's list of packages", async ({ page }, info) => {
  await openAs(page, 'submitter', '/tasks/new');
  await expect(script(page)).toBeVisible();
  await expect(page.locator('.fold[open]')).toHaveCount(0);

  const choose = (name, files) => chooseFolder(page, 'Choose the code folder', info.outputPath(name), files);
  const expectSent = async (paths) => {
    const sent = async () =>
      (await page.getByLabel('Task document').inputValue()).match(/(?<=path: \.causeway-requirements\/).*/g);
    await page.getByText('YAML', { exact: true }).click();
    await expect.poll(async () => (await sent())?.sort() ?? []).toEqual(paths);
    await page.getByText('Form', { exact: true }).click();
    await expect(script(page)).toBeVisible();
  };

  await choose('pip', {
    'requirements.txt': '-r lists/base.txt # not notes.txt\nsix\n',
    'lists/base.txt': '-c ../pins.txt\n',
    'pins.txt': 'six<2\n',
    'notes.txt': 'unused',
  });
  await expect(page.getByText('Installs the packages of requirements.txt')).toBeVisible();
  await expectSent(['lists/base.txt', 'pins.txt', 'requirements.txt']);

  await choose('uv', {
    'uv.lock': 'version = 1',
    'pyproject.toml': "dependencies = []\nenv_file = '.env'",
    '.env': 'KEY=1',
  });
  await expect(page.getByText('Installs the packages of uv.lock')).toBeVisible();
  await expectSent(['.causeway-layout.json', 'pyproject.toml', 'uv.lock']);

  await choose('plain', { 'pyproject.toml': '[tool.ruff]' });
  await expect(button(page, 'Remove plain')).toBeVisible();
  await expectSent([]);
});

test('every way of running a task again starts from its checkpoint, and results can be deleted', async ({
  page,
  expectedErrors,
}) => {
  expectedErrors.push(/\/checkpoint\?|\/retry(:quote$|\?quote=)|\?resume=/);
  await openAs(page, 'submitter', '/tasks/new');
  await script(page).fill(
    'if cp state/step result; then cat result; exit; fi\nmkdir -p state\necho step 7 > state/step\nsleep 600',
  );
  await page.getByLabel('Time limit of a run').fill('5h');
  await expect(page.getByText('No checkpoint folder is named.')).toBeVisible();
  await unfold(page, 'Checkpoints');
  await page.getByLabel('Checkpoint folder').fill('state');
  await page.getByLabel('Copy every').fill('1s');
  await button(page, 'Add output').click();
  await page.getByLabel('Path of the output').fill('result');
  await button(page, 'Get offers').click();
  await page.getByRole('button', { name: /^Run in/ }).click();
  await expect(figure(page, 'Time left')).toHaveText(/^4 h 5\d min$/);
  expect(await unpacked(page, page.getByRole('button', { name: /^Download checkpoint/ }).first())).toBe('step 7\n');

  const [first, dialog] = [page.url(), page.getByRole('dialog')];
  const expectResumed = async () => {
    await expect(status(page)).toHaveText('Succeeded');
    await expect(page.getByRole('group', { name: 'Standard output' })).toHaveText('step 7');
    await expect(page.getByRole('link', { name: 'This task continues an earlier one' })).toBeVisible();
  };
  await button(page, 'Rerun').click();
  await expect(dialog).toContainText('The task costs at most');
  const rerun = page.waitForRequest((request) => request.method() === 'POST' && /\/v1\/tasks\?/.test(request.url()));
  await button(dialog, 'Rerun').click();
  expect((await rerun).url()).toMatch(/[?&]quote=./);
  await expectResumed();

  await page.goto(first);
  await button(page, 'Cancel task').click();
  await button(dialog, 'Cancel task').click();
  await button(page, 'Retry').click();
  await dialog.getByLabel('Time limit').fill('6h');
  await expect(dialog).toContainText(/costs at most [\d.]+ CNY/i);
  const retried = page.waitForRequest(/\/retry\?quote=./);
  await button(dialog, 'Retry').click();
  expect((await retried).postDataJSON()).toMatchObject({ max_runtime: '6h' });
  await expectResumed();
  await expect(fact(page, 'Time limit')).toHaveText('6 h');

  await page.goto(first);
  await button(page, 'Edit and rerun').click();
  await button(page, 'Get offers').click();
  await button(dialog, 'Submit').click();
  await expectResumed();

  expectedErrors.push(/404.*\/(logs|checkpoints|reports)/);
  await button(page, 'Delete results').click();
  await button(dialog, 'Delete results').click();
  await expect(fact(dialog, 'Freed')).toBeVisible();
  await page.reload();
  await expect(page.getByRole('region', { name: 'Outputs' })).toContainText('Expired or deleted');
  await expect(page.getByText('The log has expired or was deleted.').first()).toBeVisible();
});

test('a draft survives a reload and the end of a session, and a template survives signing out', async ({
  page,
  context,
  expectedErrors,
}) => {
  expectedErrors.push(/401/);
  await openAs(page, 'submitter', '/tasks/new');
  await script(page).fill('python3 mine.py');
  await button(page, 'Templates').click();
  await page.getByRole('menuitem', { name: 'Save as template' }).click();
  await page.getByRole('dialog').getByLabel('Name').fill('My job');
  await button(page, 'Save').click();
  await expect(page.getByRole('dialog')).toBeHidden();
  await page.reload();
  await expect(script(page)).toHaveValue('python3 mine.py');

  await context.clearCookies();
  await expect(page.getByText('Your session has ended.')).toBeVisible();
  await page.getByLabel('User name').fill('test-submitter');
  await page.getByLabel('Password').fill(PASSWORD);
  await page.keyboard.press('Enter');
  await expect(script(page)).toHaveValue('python3 mine.py');

  await button(page, 'Sign out').click();
  await expect(page.getByLabel('User name')).toBeVisible();
  await expect(page.getByText('Your session has ended.')).toBeHidden();
  await openAs(page, 'submitter', '/tasks/new');
  await expect(script(page)).toHaveValue(/Hello/);
  await button(page, 'Templates').click();
  await page.getByRole('menuitem', { name: 'My job' }).click();
  await expect(script(page)).toHaveValue('python3 mine.py');
});

// The other tests share the ring, so a lost region and a full store are put into the node's responses.
test('a limit, a lost run, an undelivered output, a full store and a silent region are shown', async ({ page }) => {
  const id = await submit('slow', 'echo working; sleep 600', { max_runtime: '5s' });
  await openAs(page, 'admin', `/tasks/${id}`);
  await expect(page.getByText('The run ran out of time. Raise the time limit. The limit was 5 s.')).toBeVisible();

  const alter = async (path, change) => {
    const real = await call('GET', path);
    await page.route(
      ({ pathname }) => pathname === path,
      (route) => route.fulfill({ json: { ...real, ...change(real) } }),
    );
  };
  const path = `/v1/tasks/${id}`;
  await alter(path, ({ ended_runs: [run] }) => ({
    state: 'pending',
    ended_at: null,
    usage: null,
    ended_runs: [{ ...run, logs: null }],
  }));
  const hoursAgo = [
    ['pending', 6],
    ['running', 5],
    ['pending', 3],
  ];
  const now = Date.now();
  await alter(`${path}/events`, ({ items: [event] }) => ({
    items: hoursAgo.map(([state, hours], seq) => ({ ...event, seq, state, at: new Date(now - hours * 3_600_000) })),
  }));
  const outputs = [{ path: MARKUP, kind: 'not_uploaded', detail: 'access denied' }];
  await alter(`${path}/reports`, ({ items: [report] }) => ({ items: [{ ...report, outputs }] }));
  await alter(`${path}/checkpoints`, () => ({ warning: 'the folder is empty' }));
  await page.reload();
  await expect(figure(page, 'Wait')).toHaveText(/^4 h/);
  await expect(figure(page, 'Duration')).toHaveText('2 h');
  await expect(page.getByText(`${MARKUP} access denied`)).toBeVisible();
  await expect(page.getByText('Progress is not being saved')).toBeVisible();
  await page.locator('.tab-links').getByRole('link', { name: 'Logs' }).click();
  await expect(page.getByRole('alert').filter({ hasText: 'This copy of its log' })).toBeVisible();
  await expect(page.locator('.log-row')).toHaveText(['working']);

  await alter('/v1/storage', () => ({ full: 'the limit is reached' }));
  await page.goto('/tasks/new');
  await page.getByRole('link', { name: 'Delete results that are no longer needed' }).click();
  await expect(button(page, 'Delete results').first()).toBeVisible();

  await alter('/v1/pools', ({ items }) => ({ items: items.map((pool) => ({ ...pool, stale: true })) }));
  await page.goto('/resources');
  await expect(page.getByRole('button', { name: /^Run H800/ })).toBeDisabled();
  await page.getByRole('link', { name: 'Pools', exact: true }).click();
  await expect(page.locator('.stat', { hasText: 'Chips' }).locator('small')).toHaveText('0 free');
});
