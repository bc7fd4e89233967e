// A total is the node's, over the whole filter, by object and by user.
import { exact } from '../src/features/billing/currency';
import { expect, openAs, submit, test } from './fixtures';
import { call, cli, HOME } from './ring';

const button = (within, name) => within.getByRole('button', { name, exact: true });

test("a workspace's cost goes to each user who started it, and not to a new one with its name", async ({ page }) => {
  await call('POST', '/v1/projects', { name: 'shared' });
  const inProject = (method, path, body?) => call(method, `/v1/${path}`, body, HOME, 'shared');
  const state = async () => (await inProject('GET', 'workspaces/lab')).state;
  const create = (cpu) =>
    inProject('POST', 'workspaces', { name: 'lab', size_bytes: 2 ** 27, spec: { cpu, memory: '1Gi' } });
  const costs = async () =>
    (await call('GET', '/v1/costs?project=shared&month=all&group_by=user')).items.filter(
      ({ cost }) => cost.amount_micro > 0,
    );
  const stopOnceCharged = async (users) => {
    await expect.poll(state).toBe('running');
    await expect.poll(costs).toHaveLength(users);
    await inProject('POST', 'workspaces/lab/stop');
    await expect.poll(state).toBe('stopped');
  };

  await create('50');
  await stopOnceCharged(1);

  await openAs(page, 'admin', '/tasks/workspaces?project=shared');
  await button(page, 'Start').click();
  const started = page.waitForRequest(/\/lab\/start(\?|$)/);
  await button(page.getByRole('dialog'), 'Start').click();
  expect((await started).url()).toMatch(/\?quote=./);
  await stopOnceCharged(2);
  const receipts = async () =>
    (await call('GET', '/v1/receipts?project=shared')).items.filter(({ kind }) => kind === 'task');
  await expect.poll(receipts).toMatchObject([{ state: 'confirmed' }, { state: 'confirmed' }]);

  // The ring has closed the current month early, so the runs are charged to the next one, which the menu then has.
  await page.goto('/cost?project=shared&by=user');
  await page.getByRole('combobox', { name: 'Month' }).click();
  const { period } = (await call('GET', '/v1/statements?state=open')).items.find(
    ({ buyer, provider }) => buyer === HOME && provider === HOME,
  );
  const month = new Date(`${period}-01`).toLocaleDateString('en-US', {
    year: 'numeric',
    month: 'long',
    timeZone: 'UTC',
  });
  await page.locator('.ant-select-item-option', { hasText: month }).click();
  const charged = Object.fromEntries((await costs()).map(({ user, cost }) => [user, exact(cost.amount_micro, 'CNY')]));
  for (const user of ['operator', 'test-admin'])
    await expect(page.getByRole('row', { name: user }).getByTitle(charged[user])).toBeVisible();
  await expect(page.locator('.stat', { hasText: 'Yours' }).getByTitle(charged['test-admin'])).toBeVisible();

  const row = page.getByRole('row', { name: /^lab/ });
  await page.goto('/tasks/workspaces?project=shared');
  await expect(row).toContainText('CNY');

  // No server is large enough for the new one, so it costs nothing.
  await inProject('DELETE', 'workspaces/lab');
  await expect(() => create('100000')).toPass();
  const read = page.waitForResponse('**/v1/costs?*');
  await page.reload();
  expect((await (await read).json()).totals.filter(({ amount_micro }) => amount_micro > 0)).toEqual([]);
  await expect(row).toBeVisible();
  await expect(row).not.toContainText('CNY');
  await inProject('POST', 'workspaces/lab/stop');
});

test('the total of the runs is that of all pages, in any order', async ({ page }) => {
  await call('POST', '/v1/projects', { name: 'paged' });
  const paid = await submit('paid', 'sleep 1', {}, 'paged');
  cli(['task', 'status', paid, '--wait']);
  await expect
    .poll(async () => (await call('GET', `/v1/tasks/${paid}/cost`)).totals)
    .toMatchObject([{ state: 'confirmed' }]);

  // These fill the first page.
  const start = new Date(Date.now() + 7_200_000).toISOString();
  for (let index = 0; index < 25; index += 1)
    await call('POST', `/v1/tasks/${await submit(`free-${index}`, 'true', { start }, 'paged')}/cancel`, {});

  // The ring has no builds or replicas here, and a page that hides some must not add up its own rows.
  await page.route('**/v1/tasks:table?*', async (route) => {
    const json = await (await route.fetch()).json();
    await route.fulfill({ json: { ...json, hidden: 1 } });
  });

  const totals = [];
  await openAs(page, 'admin', '/nowhere');
  for (const order of ['', '&order=name', '&order=-cost']) {
    await page.goto(`/tasks?project=paged${order}`);
    await expect(page.locator('.task-name')).toHaveCount(25);
    totals.push(await page.getByText(/^Total of/).innerText());
  }
  expect(totals[0]).toMatch(/^Total of 26.* CNY/);
  expect(totals).toEqual([totals[0], totals[0], totals[0]]);
});

test("the spend of a project and its share are the node's totals, not sums of the chart", async ({ page }) => {
  const period = { name: '2027-01-01', start: '2027-01-01T00:00:00Z', end: '2027-01-02T00:00:00Z' };
  await page.route('**/v1/reports/cost?*', (route) => {
    const query = new URL(route.request().url()).searchParams;
    if (query.has('except_region'))
      return route.fulfill({ json: { items: [{ period, group: {}, amount_micro: 75e6, currency: 'CNY' }] } });

    const amount = !query.has('total') ? 1 : query.has('by') ? 30 : query.has('region') ? 45 : 120;
    const group = query.has('by') ? { [query.get('by')]: 'speech' } : {};
    return route.fulfill({ json: { items: [{ period, group, amount_micro: amount * 1e6, currency: 'CNY' }] } });
  });

  await openAs(page, 'finance', '/billing');
  await expect(page.getByRole('row', { name: /^speech/ })).toHaveText(/25(\.0)?%30\.00 CNY/);
  await expect(page.locator('.stat', { hasText: 'Use of own pools' })).toContainText('45.00 CNY');
  await expect(page.locator('.stat', { hasText: 'Bought from other regions' })).toContainText('75.00 CNY');
});

test("what is receivable and payable are the node's totals", async ({ page }) => {
  const balances = (await call('GET', '/v1/partner-balances')).items;
  expect(balances.map((one) => one.due_micro + one.advance_micro)).toEqual(balances.map((one) => one.net_micro));

  const items = [{ currency: 'CNY', receivable_micro: 123e6, payable_micro: 45e6 }];
  await page.route('**/v1/partner-balances:totals?*', (route) => route.fulfill({ json: { items } }));
  await openAs(page, 'finance', '/billing');
  await expect(page.locator('.stat', { hasText: 'Receivable' })).toContainText('123.00 CNY');
  await expect(page.locator('.stat', { hasText: 'Payable' })).toContainText('45.00 CNY');
});
