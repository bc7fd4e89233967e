import { expect, fillDialog, openAs, submit, test } from './fixtures';
import { call, cli, PASSWORD } from './ring';

test('a colleague creates an account with an invitation link, which works once', async ({ page, expectedErrors }) => {
  await call('POST', '/v1/projects', { name: 'invited' });
  await openAs(page, 'admin', '/admin/projects/invited');
  await page.getByRole('button', { name: 'Invite a colleague' }).click();
  await page.getByRole('button', { name: 'Create link' }).click();
  const link = await page.getByRole('dialog').locator('pre').innerText();
  await page.context().clearCookies();
  await page.goto(link);
  await page.getByLabel('User name').fill('newcomer');
  await page.getByLabel('New password').fill(PASSWORD);
  await page.getByLabel('Repeat the password').fill(PASSWORD);
  await page.getByRole('button', { name: 'Create account and join' }).click();
  await expect(page.getByRole('link', { name: 'Account of newcomer' })).toBeVisible();
  expect((await call('GET', '/v1/grants?user=newcomer')).items).toMatchObject([
    { role: 'submitter', project: 'invited' },
  ]);
  expectedErrors.push(/404.*project-invitations:inspect/);
  await page.goto(link);
  await expect(page.getByText('This invitation was used')).toBeVisible();
});

test('a machine is provisioned in a manual pool, and deleted', async ({ page }) => {
  const form = { pool: 'racks', backend: 'manual', currency: 'CNY', core_price: '0.1' };
  await call('POST', '/v1/pool-form', { ...form, classes: [{ servers: '1', cores: '8', memory: '32G' }] });
  await openAs(page, 'operator', '/resources/machines');
  await page.getByRole('button', { name: 'Provision directly' }).click();
  await page.getByLabel('Pool and server class').click();
  await page
    .locator('.ant-select-dropdown')
    .getByTitle(/^racks \//)
    .click();
  await expect(page.getByRole('dialog')).toContainText('Costs at most 4.80 CNY a day.');
  await expect(page.getByRole('dialog').getByText('4.80 CNY')).toHaveCount(1);
  await fillDialog(page, 'Provision directly');
  const machines = page.getByRole('group', { name: 'Machines', exact: true });
  await expect(machines).toContainText('Creating');
  await machines.getByRole('button', { name: 'Delete' }).click();
  await fillDialog(page, 'Delete');
  await expect(page.getByText('There are no machines')).toBeVisible();
});

test('a machine is created at the price shown, resized, stopped, started and deleted', async ({
  page,
  expectedErrors,
}) => {
  const form = { pool: 'vms', backend: 'fake', currency: 'CNY', core_price: '0.1' };
  await call('POST', '/v1/pool-form', { ...form, classes: [{ servers: '1', cores: '8', memory: '32G' }] });

  try {
    await expect(() => call('POST', '/v1/machines?dry_run=true', { name: 'box', pool: 'vms' })).toPass();
    await openAs(page, 'operator', '/resources/machines');
    await page.getByRole('button', { name: 'Create a machine' }).click();
    const dialog = page.getByRole('dialog');
    await dialog.getByLabel('Pool', { exact: true }).fill('vms');
    await dialog.getByLabel('Name', { exact: true }).fill('box');
    await expect(dialog).toContainText(/beijing \/ vms.*Price per hour/);
    await fillDialog(page, 'Create');

    const row = page.getByRole('group', { name: 'Machines', exact: true }).getByRole('row', { name: /box/ });
    await expect(row).toContainText('causeway ssh box');

    await row.getByRole('button', { name: 'Resize' }).click();
    await dialog.getByRole('button', { name: 'Resize' }).click();
    await expect(dialog).toContainText('Enter a new size.');
    await dialog.getByLabel('Cores').fill('5');
    await expect(dialog).toContainText('Costs at most 12.00 CNY a day.');

    // The price doubles while it is shown.
    expectedErrors.push(/\/v1\/machines\/\w+\?quote=/);
    cli(['pool', 'change', 'vms', '--core-price', '0.2']);
    const resized = () => call('PATCH', '/v1/machines/box?dry_run=true', { cpu_milli: 5000 });
    await expect.poll(resized).toMatchObject({ price_hour_micro: 1e6 });
    await dialog.getByRole('button', { name: 'Resize' }).click();
    await expect(dialog).toContainText('Costs at most 24.00 CNY a day.');
    expect((await call('GET', '/v1/machines/box')).size.cpu_milli).not.toBe(5000);
    await fillDialog(page, 'Resize');

    await row.getByRole('button', { name: 'Stop' }).click();
    await fillDialog(page, 'Stop');
    await expect(row.locator('.status')).toHaveText('Stopped');

    await row.getByRole('button', { name: 'Start' }).click();
    await expect(dialog).toContainText('Costs at most 24.00 CNY a day.');
    await fillDialog(page, 'Start');
    await expect(row).toContainText('causeway ssh box');

    await row.getByRole('button', { name: 'Delete' }).click();
    await fillDialog(page, 'Delete');
    await expect(row).toHaveCount(0);
  } finally {
    // The fake backend must not get the tasks of later tests.
    cli(['pool', 'cordon', 'vms']);
  }
});

test.describe('in Chinese', () => {
  test.use({ locale: 'zh-CN' });

  test('a failed task and a refused request state their facts', async ({ page, expectedErrors }) => {
    await openAs(page, 'admin', `/tasks/${await submit('exits', 'exit 3')}`);
    await expect(page.getByRole('alert').first()).toContainText(/退出码：3；运行区域：\w+。/);
    const resources = { cpu: 100_000, memory: '1Gi' };
    await page.goto(`/tasks/${await submit('too-large', 'true', { resources })}`);
    await expect(page.getByRole('alert').first()).toContainText('申请的资源：100,000 核、1 GiB 内存');

    expectedErrors.push(/400.*v1\/tasks/);
    const json = { code: 'invalid_parameter', detail: 'bad state', field_errors: [{ field: 'state', message: 'bad' }] };
    await page.route('**/v1/tasks:table?*', (route) => route.fulfill({ status: 400, json }));
    await page.goto('/tasks');
    await expect(page.locator('.error-detail')).toContainText('有误的字段：state。');
    await expect(page.getByText('bad state')).toBeHidden();
    await page.getByText('技术详情（英文）').click();
    await expect(page.getByText('bad state')).toBeVisible();
  });

  test('a wrong value is explained in the part of the form that has it', async ({ page }) => {
    await openAs(page, 'submitter', '/tasks/new?mode=yaml');
    await page.getByLabel('任务文档').fill('name: typo\nrun: "true"\nresources:\n  memory: plenty\n');
    await page.getByText('表单', { exact: true }).click();
    await expect(page.locator('.fold[open]').getByText('请填写允许范围内的容量')).toBeVisible();
  });
});
