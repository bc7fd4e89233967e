// A wide table keeps its names, amounts and actions in view, and has a column for every metric.
import { expect, expectAccessible, openAs, submit, test } from './fixtures';
import { call, cli, HOME } from './ring';
import { useSamples } from './samples';

test.use({ viewport: { width: 1280, height: 800 } });

test('each of ten metrics has a column, and the user can hide some', async ({ page }) => {
  const names = ['acc', 'auc', 'bleu', 'epoch', 'f1', 'grad', 'iou', 'kl', 'loss', 'val_loss'];
  const metrics = JSON.stringify(Object.fromEntries(names.map((name) => [name, 0.123456])));
  const more = { sweep: ['lr=1,2'], outputs: [{ path: 'metrics.json' }] };
  const id = await submit('measured', `echo '${metrics}' > metrics.json # {lr}`, more, 'browser');
  cli(['task', 'status', id, '--wait']);

  await openAs(page, 'submitter', `/tasks/${id}`);
  const header = (name) => page.getByRole('columnheader', { name, exact: true });
  await header('val_loss').click();
  await expect(page).toHaveURL(/order=metrics\.val_loss/);
  await page.getByRole('group', { name: 'Elements' }).evaluate((table) => table.scrollTo(table.scrollWidth, 0));
  await expect(page.getByRole('link', { name: '#0' })).toBeInViewport({ ratio: 1 });

  await page.getByRole('button', { name: 'Columns' }).click();
  for (const name of ['acc', 'auc']) await page.getByRole('menuitemcheckbox', { name, exact: true }).click();
  await expectAccessible(page);
  await page.reload();
  await expect(page.getByRole('button', { name: 'Columns (2 hidden)' })).toBeVisible();
  await expect(header('bleu')).toHaveCount(1);
  await expect(header('acc')).toHaveCount(0);
});

test("an invoice's large amounts are in view", async ({ page }) => {
  const [{ number }] = (await call('GET', '/v1/invoices')).items;
  const json = await call('GET', `/v1/invoices/${number}`);
  const large = { amount_micro: 987_654_320_000, credit_micro: 123_456_780_000, quantity_micro: 123_456_789_012 };
  json.detail.items = [{ ...json.detail.items[0], ...large }];
  await page.route('**/v1/invoices/*', (route) => route.fulfill({ json }));

  await openAs(page, 'finance', `/billing/invoices/${number}`);
  await expect(page.getByRole('cell', { name: '987,654.32' })).toBeInViewport({ ratio: 0.99 });
});

test("an appeal's buttons are in view beside long names", async ({ page }) => {
  const name = 'a-name-that-is-long-enough-to-widen-the-table';
  await useSamples(page, { 'credit/appeals': [{ holder: HOME, state: 'open', subject: name, filed_by: name }] });

  await openAs(page, 'operator', '/supply/credit?tab=appeals');
  await expect(page.getByRole('button', { name: 'Reject' })).toBeInViewport({ ratio: 1 });
});

test('a large total stays on one line', async ({ page }) => {
  await useSamples(page, {
    'reports/cost': [{ period: { name: '2027-01-01', start: '2027-01-01' }, amount_micro: 12_345_678_900_000 }],
  });
  await openAs(page, 'finance', '/billing');

  const total = page.locator('.stat', { hasText: 'Use of own pools' }).getByText('12,345,678.90');
  const lines = await total.evaluate(({ firstChild }) => {
    const range = new Range();
    range.selectNode(firstChild);
    return range.getClientRects().length;
  });
  expect(lines).toBe(1);
});

for (const [locale, stop] of Object.entries({ 'en-US': 'Stop', 'zh-CN': '停止' })) {
  test.describe(() => {
    test.use({ locale });

    test(`a running workspace's buttons are in view in ${locale}`, async ({ page }) => {
      const workspace = { name: 'a-workspace-with-a-long-name', project: 'browser', state: 'running' };
      const run = { task: '0'.repeat(26), region: 'guangzhou', time_left_s: 86_000, stops_in_s: 3000 };
      const spec = { gpus: 'H800:8', cpu: '128', memory: '1024 GiB', idle_after_s: 3600 };
      const items = [{ ...workspace, ...run, spec, created_by: 'test-submitter', size_bytes: 2 ** 34 }];
      await page.route('**/v1/workspaces?*', (route) => route.fulfill({ json: { items } }));

      await openAs(page, 'submitter', '/tasks/workspaces');
      await expect(page.getByRole('button', { name: stop, exact: true })).toBeInViewport({ ratio: 1 });
    });
  });
}

test("a budget's limit and an audit record's time are in view with a long project name", async ({ page }) => {
  const project = 'large-language-model-pretraining-2027';
  await call('POST', '/v1/projects', { name: project });
  cli(['budget', 'set', '--project', project, '--amount', '987654321', '--currency', 'CNY', '--soft']);

  await openAs(page, 'admin', '/billing/budgets');
  const limit = page.getByRole('cell', { name: '987,654,321.00 CNY' });
  await expect(limit).toBeInViewport({ ratio: 0.99 });
  const actions = await page.getByRole('columnheader', { name: 'Actions' }).boundingBox();
  const { x, width } = await limit.boundingBox();
  expect(x + width).toBeLessThanOrEqual(actions.x + 1);

  await page.goto('/admin/audit');
  await expect(page.getByRole('cell', { name: project, exact: true }).first()).toBeVisible();
  await expect(page.getByRole('columnheader', { name: 'Time' })).toBeInViewport({ ratio: 0.99 });
});

test('tables show words in place of the codes of routes and of free usage', async ({ page }) => {
  const period = { name: '2027-01-01', start: '2027-01-01' };
  await useSamples(page, {
    audit: [{ method: 'DELETE', route: '/v1/volumes/{volume}' }],
    'reports/cost': [{ period, group: { region: HOME }, currency: 'XXX' }],
  });

  await openAs(page, 'admin', '/admin/audit');
  await expect(page.getByRole('cell', { name: 'Volume · Remove' })).toBeVisible();

  await page.goto('/analysis');
  await page.getByRole('link', { name: 'Spend', exact: true }).click();
  await expect(page.getByRole('columnheader', { name: 'Amount' })).toBeVisible();
  await expect(page.getByRole('main')).not.toContainText('XXX');
});
