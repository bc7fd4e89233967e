// The form submits what it shows, also after a failed upload or a reload.
import { chooseFolder, expect, openAs, submit, test, unfold } from './fixtures';
import { call, cli } from './ring';

const CODE = 'Choose the code folder';
const UPLOADS = '**/v1/artifacts?*';

const button = (within, name) => within.getByRole('button', { name, exact: true });
const verdict = (page) => page.locator('.problems');

/** Presses *Get offers*, and returns the request for the quote. */
async function quoteRequest(page) {
  const request = page.waitForRequest('**/v1/tasks:quote*');
  await button(page, 'Get offers').click();
  return request;
}

test('the old code cannot be submitted after the new one failed to upload', async ({ page, expectedErrors }, info) => {
  expectedErrors.push(/\/v1\/artifacts/);
  await openAs(page, 'submitter', '/tasks/new');
  await chooseFolder(page, CODE, info.outputPath('old'), { 'main.sh': 'echo old' });
  await expect(button(page, 'Remove old')).toBeVisible();

  await page.route(UPLOADS, (route) => route.abort());
  await chooseFolder(page, CODE, info.outputPath('new'), { 'main.sh': 'echo new' });
  const expectBlocked = async () => {
    await expect(verdict(page)).toHaveText('new was not uploaded. Choose it again, or cancel its upload.');
    await expect(button(page, 'Get offers')).toBeDisabled();
  };
  await expectBlocked();
  await page.reload();
  await expectBlocked();

  await page.unroute(UPLOADS);
  await chooseFolder(page, CODE, info.outputPath('new'), {});
  await expect(button(page, 'Remove new')).toBeVisible();
  await expect(verdict(page)).toHaveText('No errors found.');
});

test("after a reload, a new folder's packages replace the old folder's", async ({ page }, info) => {
  await openAs(page, 'submitter', '/tasks/new');
  await chooseFolder(page, CODE, info.outputPath('first'), { 'requirements.txt': 'six\n' });
  await expect(page.getByText('Installs the packages of requirements.txt')).toBeVisible();

  await page.reload();
  await chooseFolder(page, CODE, info.outputPath('second'), { 'pyproject.toml': 'dependencies = []' });
  await expect(page.getByText('Installs the packages of pyproject.toml')).toBeVisible();
});

test('a list of packages that was chosen by itself stays with a new folder', async ({ page }, info) => {
  await openAs(page, 'submitter', '/tasks/new');
  await unfold(page, 'Environment');
  const list = { name: 'requirements.txt', mimeType: 'text/plain', buffer: Buffer.from('six\n') };
  await page.getByLabel('Choose requirements.txt').setInputFiles(list);
  await expect(page.getByText('Installs the packages of requirements.txt')).toBeVisible();

  await page.reload();
  await chooseFolder(page, CODE, info.outputPath('code'), { 'pyproject.toml': 'dependencies = []' });
  await expect(button(page, 'Remove code')).toBeVisible();
  await expect(verdict(page)).toHaveText('No errors found.');
  await expect(page.getByText('Installs the packages of requirements.txt')).toBeVisible();
});

test('uploads follow the draft to another project, or else block it', async ({ page }, info) => {
  for (const name of ['second', 'third']) await call('POST', '/v1/projects', { name });
  const chooseProject = async (name) => {
    await page.getByRole('combobox', { name: 'Project' }).fill(name);
    await page.keyboard.press('Enter');
    await expect(page).toHaveURL(new RegExp(`project=${name}`));
  };

  await openAs(page, 'admin', '/tasks/new');
  await chooseFolder(page, CODE, info.outputPath('code'), { 'main.sh': 'echo moved' });
  await expect(button(page, 'Remove code')).toBeVisible();
  await chooseProject('second');
  await expect(verdict(page)).toHaveText('No errors found.');

  await page.reload();
  await chooseProject('third');
  await expect(verdict(page)).toHaveText('code was uploaded to another project. Choose it again for third.');
  await expect(button(page, 'Get offers')).toBeDisabled();
});

for (const mode of ['form', 'yaml']) {
  test(`values that are added to a sweep in the ${mode} all run`, async ({ page }) => {
    const id = await submit(`grown-${mode}`, 'echo {lr}', { sweep: ['lr=1,2,3'], array: '0-2%1' }, 'browser');
    await openAs(page, 'submitter', `/tasks/new?from=${id}&project=browser&mode=${mode}`);

    const field = page.getByLabel(mode === 'form' ? 'Sweep over values' : 'Task document');
    await field.fill((await field.inputValue()).replace('lr=1,2,3', 'lr=1,2,3,4,5'));
    expect((await quoteRequest(page)).postDataJSON().array).toEqual({ indices: '0-4', concurrency: 1 });
  });
}

test('a new sweep is limited to some runs at a time', async ({ page }) => {
  await openAs(page, 'submitter', '/tasks/new');
  await unfold(page, 'Sweep and limits');
  await page.getByLabel('Sweep over indexes').fill('0-1%2');
  await page.getByLabel('Sweep over values').fill('lr=1,2,3');
  await expect(page.getByLabel('Runs at a time')).toHaveValue('2');
  expect((await quoteRequest(page)).postDataJSON().array).toEqual({ indices: '0-2', concurrency: 2 });
});

test('a checkpoint that was declined stays declined after a reload', async ({ page }) => {
  const checkpoint = { path: 'state', every: '1s' };
  const id = await submit('diverged', 'mkdir -p state; echo 7 > state/step; sleep 600', { checkpoint }, 'browser');
  await expect.poll(async () => (await call('GET', `/v1/tasks/${id}`)).checkpoint).toBeTruthy();
  cli(['task', 'cancel', id, '--yes']);
  await openAs(page, 'submitter', `/tasks/new?from=${id}&project=browser`);

  const resume = page.getByLabel("Start from the earlier task's checkpoint");
  await expect(resume).toBeChecked();
  await resume.uncheck();
  await page.reload();
  await expect(resume).not.toBeChecked();
  expect((await quoteRequest(page)).url()).not.toContain('resume');
});

test('Tab keeps the region that was just chosen, and accepts a typed one', async ({ page }) => {
  await openAs(page, 'submitter', '/tasks/new');
  await unfold(page, 'Where it runs');
  const regions = page.getByLabel('Only in these regions');

  await regions.click();
  await page.locator('.ant-select-dropdown').getByTitle('dalian').click();
  await page.keyboard.press('Tab');
  await expect(regions).not.toBeFocused();

  await regions.fill('beijing');
  await page.keyboard.press('Tab');
  await page.getByRole('heading', { level: 1 }).click();
  expect((await quoteRequest(page)).postDataJSON().placement.regions).toEqual(['dalian', 'beijing']);
});
