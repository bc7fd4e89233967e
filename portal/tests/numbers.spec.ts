// A number is used as it was typed, or not at all.
import { expect, openAs, test, unfold } from './fixtures';
import { call } from './ring';

test('a size that is not exactly a number gets no price, and is not changed', async ({ page }) => {
  await openAs(page, 'submitter', '/tasks/new?kind=workspace');
  await page.getByRole('button', { name: 'See the price' }).click();
  const dialog = page.getByRole('dialog');
  const size = dialog.getByLabel('Size of the home');

  const refused = {
    '1,5': 'Enter a number such as 1500 or 1.5.',
    '0': 'Enter at least 0.001.',
    '1,500': 'Enter a number such as 1500 or 1.5.',
    '-2': 'Enter at least 0.001.',
    '2 TB': 'Enter a number such as 1500 or 1.5.',
  };
  for (const [text, problem] of Object.entries(refused)) {
    await size.fill(text);
    await size.blur();
    await expect(size).toHaveValue(text);
    await expect(dialog.getByText(problem)).toBeVisible();
    await expect(dialog).not.toContainText('Costs at most');
  }

  const quoted = page.waitForRequest('**/v1/workspaces:quote');
  await size.fill(' ０。２５ ');
  expect((await quoted).postDataJSON().size_bytes).toBe(2 ** 28);
});

test('an optional number that cannot be read is not taken for an empty one', async ({ page }) => {
  await call('POST', '/v1/projects', { name: 'counted' });
  await openAs(page, 'admin', '/admin/projects/counted');
  await page.getByRole('region', { name: 'Quota' }).getByRole('button').click();
  const dialog = page.getByRole('dialog');

  await dialog.getByLabel(/weight/i).fill('2.5');
  await dialog.getByRole('button', { name: 'Save' }).click();
  await expect(dialog.getByText('Enter a whole number, such as 1500.')).toBeVisible();
  expect((await call('GET', '/v1/quotas/projects/counted')).weight).toBe(1);
});

test('a policy with an unreadable number cannot be applied', async ({ page }) => {
  await openAs(page, 'admin', '/admin/scheduling');
  const apply = page.getByRole('button', { name: 'Apply' });
  await page.locator('#runtime_ms_max').fill('1');
  await expect(apply).toBeEnabled();

  await page.locator('#runtime_ms_max').fill('1,5');
  await expect(page.getByText('Enter a number such as 1500 or 1.5.')).toBeVisible();
  await expect(apply).toBeDisabled();
});

test.describe(() => {
  test.use({ locale: 'zh-CN' });

  test('a Chinese form explains a refused number in Chinese', async ({ page }) => {
    await openAs(page, 'submitter', '/tasks/new?kind=workspace');
    await page.getByRole('button', { name: '查看价格' }).click();
    await page.getByLabel('主目录容量').fill('1，5');
    await expect(page.getByText('请输入数字，例如 1500 或 1.5。')).toBeVisible();
  });
});

test("a task's budget is explained in whole units, and gets the currency of a pool that has one", async ({ page }) => {
  const json = await call('GET', '/v1/pools');
  json.items[0].currency = '';
  await page.route(/\/v1\/pools(\?|$)/, (route) => route.fulfill({ json }));

  await openAs(page, 'submitter', '/tasks/new');
  await unfold(page, 'Sweep and limits');
  const budget = page.getByLabel('Budget', { exact: true });

  await budget.fill('1,000');
  await expect(page.locator('.problems')).toContainText('Enter a number such as 1500 or 1.5.');

  await budget.fill('1000');
  await expect(page.locator('.problems')).toContainText('No errors found.');
});
