// What a submitter sees: the menu, the list of runs, a failure, a sweep and the cost.
import { expect, expectAccessible, openAs, submit, test } from './fixtures';
import { call } from './ring';

const BUILD = `env-${'0'.repeat(20)}`;

test("a submitter starts with the runs, has a short menu, and can follow the earlier menu's links", async ({
  page,
}) => {
  await openAs(page, 'submitter', '/');
  await expect(page).toHaveURL('/tasks');

  const menu = page.getByRole('navigation', { name: 'Main menu' });
  const entries = ['Runs', 'Workspaces', 'Services', 'Machines', 'Data', 'Prices', 'Cost'];
  await expect(menu.locator('li a')).toHaveText(entries);

  await menu.getByRole('link', { name: 'Services' }).click();
  await expect(menu.locator('[aria-current]')).toHaveText(['Services']);

  await page.goto('/billing/credit-notes');
  await expect(page.getByRole('heading', { level: 1 })).toHaveText('Credit notes');
});

test('builds and replicas are hidden until they are asked for', async ({ page }) => {
  const real = await call('GET', '/v1/tasks:table?limit=1');
  const row = (name, more = {}) => ({ ...real.items[0], id: name, name, element: null, service: null, ...more });
  const own = { items: [row('env-test')], hidden: 2 };
  const all = { items: [row(BUILD), row('chat-1', { service: 'chat' }), ...own.items], hidden: 0 };
  await page.route('**/v1/tasks:table?*', (route) => {
    const shown = route.request().url().includes('parts=false') ? own : all;
    return route.fulfill({ json: { ...real, ...shown, next_page_token: null } });
  });

  await openAs(page, 'submitter', '/tasks');
  await expect(page.locator('.task-name')).toHaveText(['env-test']);
  await expect(page.getByText('Hidden builds and replicas: 2')).toBeVisible();

  await page.getByRole('button', { name: 'Show them' }).click();
  await expect(page.locator('.task-name')).toHaveText([BUILD, 'chat-1', 'env-test']);
});

test("a failed run's first screen has the end of its log, and leads to the form", async ({ page }) => {
  const id = await submit('crashes', 'seq 40 >&2; echo KeyError: label >&2; exit 1', {}, 'browser');
  await expect.poll(async () => (await call('GET', `/v1/tasks/${id}`)).state).toBe('failed');
  await expect(async () => expect((await call('GET', `/v1/tasks/${id}/logs:size`)).complete).toBe(true)).toPass();

  await openAs(page, 'submitter', `/tasks/${id}`);
  await expect(page.getByRole('region', { name: 'End of the log' }).getByText('KeyError: label')).toBeInViewport();

  await page.locator('.ant-btn-primary', { hasText: 'Edit and rerun' }).click();
  await expect(page).toHaveURL(`/tasks/new?from=${id}&project=browser`);
});

test("a sweep's elements are compared by their values", async ({ page }) => {
  const script = `echo '{"loss": {lr}5}' > metrics.json`;
  const id = await submit('rates', script, { sweep: ['lr=0.1,0.2'], outputs: [{ path: 'metrics.json' }] }, 'browser');
  const losses = async () => (await call('GET', `/v1/tasks:table?array=${id}`)).items.map((row) => row.metrics.loss);
  await expect.poll(async () => (await losses()).sort(), { timeout: 120_000 }).toEqual([0.15, 0.25]);

  await openAs(page, 'submitter', `/tasks/${id}`);
  const rows = page.getByRole('group', { name: 'Elements' }).locator('tbody tr');
  await expect(rows).toHaveText([/^#00\.10\.15/, /^#10\.20\.25/]);
  await expect(page.getByRole('img', { name: 'loss by lr' }).locator('canvas')).toBeVisible();
  await expectAccessible(page);

  await page.getByRole('link', { name: '#1' }).click();
  await expect(page.getByRole('heading', { level: 1 })).toHaveText('rates[lr=0.2]');
});

test('cost is grouped by job and by user, and currencies stay apart', async ({ page }) => {
  const item = (name, user, amount, currency = 'CNY') => {
    const cost = { amount_micro: amount * 1e6, agreed_micro: 0, currency, state: 'running' };
    return { kind: 'task', id: name, name, user, project: 'browser', run_ms: 0, chip_ms: 0, cost };
  };
  const builds = { ...item(null, 'ann', 4), is_build: true };
  const lists = {
    job: [item('abroad', 'ann', 9, 'USD'), item('train', 'bob', 5), builds, item('tune', 'ann', 3)],
    user: [item('ann', 'ann', 9, 'USD'), item('ann', 'ann', 7), item('bob', 'bob', 5)],
  };
  const totals = [item('', '', 12).cost, item('', '', 9, 'USD').cost];
  await page.route('**/v1/costs?*', (route) => {
    const query = new URL(route.request().url()).searchParams;
    const items = lists[query.get('group_by') ?? 'job'].filter(({ user }) => user === (query.get('user') ?? user));
    return route.fulfill({ json: { month: '2026-01', items, totals } });
  });

  await openAs(page, 'submitter', '/cost');
  const rows = page.locator('tbody tr');
  await expect(rows).toHaveText([/^train.*5\.00 CNY/, /^Environment builds.*4\.00 CNY/, /^tune/, /^abroad.*9\.00 USD/]);
  await expectAccessible(page);

  await page.getByText('By user').click();
  await expect(rows).toHaveText([/^ann.*7\.00 CNY/, /^bob.*5\.00 CNY/, /^ann.*9\.00 USD/]);

  await rows.getByRole('link', { name: 'bob' }).click();
  await expect(rows).toHaveText([/^train/]);
});
