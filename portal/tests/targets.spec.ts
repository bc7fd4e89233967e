// A write goes to the project that is shown, and a creation replaces nothing.
import { readFileSync } from 'node:fs';
import { expect, fillDialog, openAs, test } from './fixtures';
import { call, HOME, node } from './ring';
import { useSamples } from './samples';

const button = (within, name) => within.getByRole('button', { name, exact: true });
const secrets = async (project) => (await call('GET', '/v1/secrets', undefined, HOME, project)).items;

test('the chosen project stays from page to page, and each dialog names it', async ({ page }) => {
  await call('POST', '/v1/projects', { name: 'chosen' });
  await openAs(page, 'admin', '/tasks/datasets');
  await page.getByRole('combobox', { name: 'Project' }).fill('chosen');
  await page.keyboard.press('Enter');
  await expect(page).toHaveURL(/project=chosen/);

  await page.getByRole('navigation', { name: 'Main menu' }).getByRole('link', { name: 'Secrets' }).click();
  await expect(page).toHaveURL('/tasks/secrets');
  await page.reload();
  await page.getByRole('button', { name: / secret$/ }).click();
  await expect(page.locator('.ant-modal-title')).toContainText('Project chosen');
  await fillDialog(page, 'Add secret', { Name: 'CHOSEN_KEY', Value: 'one' });
  expect(await secrets('chosen')).toMatchObject([{ name: 'CHOSEN_KEY' }]);

  await page.goto('/tasks/new');
  await button(page, 'Get offers').click();
  await expect(page.locator('.ant-modal-title')).toContainText('Project chosen');
});

test('a link to a project that is not allowed does not lead to another', async ({ page }) => {
  await openAs(page, 'submitter', '/tasks/new?project=default');
  await expect(page.getByText('You do not have permission')).toBeVisible();

  await page.getByRole('combobox', { name: 'Project' }).fill('browser');
  await page.keyboard.press('Enter');
  await expect(button(page, 'Get offers')).toBeVisible();
});

test("a new service does not replace a colleague's", async ({ page, expectedErrors }) => {
  const path = '/v1/services/web';
  const dialog = page.getByRole('dialog');
  expectedErrors.push(/412/);
  await openAs(page, 'submitter', '/tasks/new?kind=service');
  await button(page, 'See the price').click();
  await expect(button(dialog, 'Start service')).toBeEnabled();

  // The colleague takes the name while the price is shown.
  await call('PUT', path, { name: 'web', run: 'sleep 600', service: { replicas: '0..1' } }, HOME, 'browser');
  try {
    await button(dialog, 'Start service').click();
    await expect(dialog).toContainText('service "web" in project browser exists already, and is unchanged');
    expect(await call('GET', path, undefined, HOME, 'browser')).toMatchObject({ version: 1 });
  } finally {
    await call('DELETE', path, undefined, HOME, 'browser');
  }
});

test('a secret, a budget, a tariff and an approval rule are replaced only from their rows', async ({
  page,
  expectedErrors,
}) => {
  expectedErrors.push(/412/);
  await call('POST', '/v1/projects', { name: 'taken' });
  await call('PUT', '/v1/secrets/KEY', { value: 'one' }, HOME, 'taken');
  await call('PUT', '/v1/budgets/taken/CNY/month', { limit_micro: 5e6, hard: true });
  await call('PUT', '/v1/approval-thresholds/taken/CNY', { above_micro: 5e6 });

  const dialog = page.getByRole('dialog');
  const expectRefused = async (label, fields) => {
    for (const [name, value] of Object.entries(fields)) await dialog.getByLabel(name, { exact: true }).fill(value);
    await dialog.locator('.ant-modal-title').click();
    await button(dialog, label).click();
    await expect(dialog).toContainText('exists already');
    await button(dialog, 'Cancel').click();
  };

  await openAs(page, 'admin', '/billing/budgets?project=taken');
  await button(page, 'Add budget').click();
  await expectRefused('Add budget', { Limit: '9', Currency: 'CNY' });
  expect(await call('GET', '/v1/budgets/taken/CNY/month')).toMatchObject({ limit_micro: 5e6, hard: true });

  await page.goto('/tasks/secrets?project=taken');
  await button(page, 'Add secret').click();
  await expectRefused('Add secret', { Name: 'KEY', Value: 'two' });
  expect(await secrets('taken')).not.toMatchObject([{ updated_by: expect.stringContaining('test-admin') }]);
  await button(page, 'Replace').click();
  await fillDialog(page, 'Replace', { Value: 'two' });
  expect(await secrets('taken')).toMatchObject([{ updated_by: expect.stringContaining('test-admin') }]);

  const { text } = await call('GET', '/v1/tariffs/standard');
  await page.goto('/billing/tariffs');
  await button(page, 'Add tariff').click();
  await dialog.getByRole('textbox').fill(`# replaced\n${text}`);
  await expectRefused('Save', {});
  expect(await call('GET', '/v1/tariffs/standard')).toMatchObject({ text });

  await page.goto('/billing/approvals');
  await button(page, 'Require approval').click();
  await dialog.getByLabel('Project').fill('taken');
  await page.keyboard.press('Enter');
  await expectRefused('Require approval', { Above: '9', Currency: 'CNY' });
  const row = page.getByRole('row', { name: /^taken/ });
  await button(row, 'Edit').click();
  await fillDialog(page, 'Save', { Above: '9' });
  await expect(row).toContainText('9.00 CNY');
  await call('DELETE', '/v1/approval-thresholds/taken/CNY');
});

test('of many creations at once, exactly one succeeds', async ({ page }) => {
  await call('POST', '/v1/projects', { name: 'raced' });
  const { url, api_key_file } = node();
  const Authorization = `Bearer ${readFileSync(api_key_file, 'utf8').trim()}`;
  const create = async (path, data, condition = '*') => {
    const headers = { Authorization, 'X-Project': 'raced', 'If-None-Match': condition };
    return (await page.request.put(`${url}/v1/${path}`, { headers, data })).status();
  };

  const bodies = {
    'secrets/KEY': { value: 'one' },
    'budgets/raced/CNY/month': { limit_micro: 5e9, hard: false },
    'approval-thresholds/raced/CNY': { above_micro: 5e12 },
    'services/web': { name: 'web', run: 'sleep 600', service: { replicas: '0..1' } },
  };
  for (const [path, data] of Object.entries(bodies)) {
    expect(await create(path, data, '"1"'), path).toBe(400);
    const statuses = await Promise.all([1, 2, 3, 4].map(() => create(path, data)));
    expect(statuses.toSorted(), path).toEqual([200, 412, 412, 412]);
    await call('DELETE', `/v1/${path}`, undefined, HOME, 'raced');
  }
});

test("an upload under the name of a colleague's dataset is preceded by a warning", async ({ page }) => {
  await useSamples(page, { datasets: [{ name: 'corpus', project: 'browser', created_by: 'bob' }] });
  await openAs(page, 'submitter', '/tasks/datasets?project=browser');
  await button(page, 'Upload dataset').click();
  const dialog = page.getByRole('dialog');

  await dialog.getByLabel('Name').fill('corpus');
  await expect(dialog).toContainText('corpus exists already, last uploaded by bob.');

  await dialog.getByLabel('Name').fill('corpus-2');
  await expect(dialog).not.toContainText('exists already');
});

test('a removal that waits for an unreachable region is reported as stored', async ({ page, expectedErrors }) => {
  expectedErrors.push(/503/);
  await useSamples(page, { volumes: [{ name: 'far', project: 'browser', state: 'ready' }] });
  const hint = 'The change is stored, and is made as soon as the region responds.';
  const json = { code: 'unavailable', detail: 'dalian does not respond', stored: true };
  await page.route('**/v1/volumes/far*', (route) => route.fulfill({ status: 503, json }));

  await openAs(page, 'submitter', '/tasks/volumes?project=browser');
  await button(page, 'Remove').click();
  await button(page.getByRole('dialog'), 'Remove').click();
  await expect(page.getByRole('dialog')).toContainText(hint);
});
