import { expect, expectAccessible, openAs, submit, test, unfold } from './fixtures';
import { call, SHORT_LOGS } from './ring';

test('an array with a secret survives the form, shows its elements, and can be edited again', async ({ page }) => {
  await openAs(page, 'admin', '/admin/projects?tab=secrets');
  await page.getByRole('button', { name: 'Add secret' }).click();
  await page.getByRole('dialog').getByLabel('Name').fill('SWEEP_TOKEN');
  await page.getByRole('dialog').getByLabel('Value').fill('open sesame');
  await page.getByRole('dialog').getByRole('button', { name: 'Add secret' }).click();
  await expect(page.getByRole('cell', { name: 'SWEEP_TOKEN' })).toBeVisible();

  await page.goto('/tasks/new?mode=yaml');
  const fields = ['name: sweep', 'run: exit 1', 'array: 0-1', 'secrets: SWEEP_TOKEN', 'env: [A=1]', 'outputs: out/'];
  await page.getByLabel('Task document').fill([...fields, 'grace_period: 2 min'].join('\n'));
  await page.getByText('Form', { exact: true }).click();
  await expect(page.getByLabel('Path of the output')).toHaveValue('out/');
  const script = 'mkdir out; test "$SWEEP_TOKEN $A" = "open sesame 1"; echo done > out/result';
  await page.getByRole('textbox', { name: 'Shell script' }).fill(script);
  await unfold(page, 'Server size');
  await page.getByLabel('Memory').fill('1G');
  await page.getByRole('button', { name: 'Get offers' }).click();
  await page.getByRole('dialog').getByRole('button', { name: 'Submit', exact: true }).click();
  await expect(page.locator('.page-header .status')).toHaveText('Succeeded');
  await expectAccessible(page);

  await page.getByRole('link', { name: 'sweep[1]' }).click();
  const download = page.waitForEvent('download');
  await page.getByRole('button', { name: 'Download out/' }).click();
  expect((await download).suggestedFilename()).toBe('out.tar');
  await page.getByRole('link', { name: 'sweep', exact: true }).click();
  await expect(page.getByRole('link', { name: 'sweep[0]' })).toBeVisible();
  await page.getByRole('button', { name: 'Edit and rerun' }).click();
  await expect(page.getByRole('textbox', { name: 'Shell script' })).toHaveValue(script);
  await expect(page.locator('.fold[open] > summary strong')).toHaveText([
    'Environment',
    'Server size',
    'Sweep and limits',
  ]);
  await page.getByText('YAML', { exact: true }).click();
  for (const kept of [/indices: "?0-1/, /- SWEEP_TOKEN/, /grace_period: 2m/, /memory: 1 GiB/])
    await expect(page.getByLabel('Task document')).toHaveValue(kept);
  await page.goto('/tasks?q=sweep');
  await expect(page.getByRole('row', { name: /sweep/ })).toContainText('Succeeded 2');
});

test('a volume is priced, created, grown and removed', async ({ page }) => {
  // The ring charges nothing for volumes.
  const costs = [{ currency: 'CNY', total_micro: 0, day_micro: 1_230_000 }];
  await page.route('**/v1/volumes:quote', async (route) => {
    const quote = await (await route.fetch()).json();
    await route.fulfill({ json: { ...quote, costs } });
  });

  await openAs(page, 'admin', '/tasks/volumes');
  const dialog = page.getByRole('dialog');
  const row = page.getByRole('row', { name: /pip-cache/ });
  await page.getByRole('button', { name: 'Create volume' }).click();
  await dialog.getByLabel('Size').fill('0.25');
  await dialog.getByLabel('Name').fill('pip-cache');
  await expect(dialog).toContainText('Costs at most 1.23 CNY a day.');
  await dialog.getByRole('button', { name: 'Create volume' }).click();
  await expect(row).toContainText('256 MiB');
  await expect(row).toContainText('Empty');
  await row.getByRole('button', { name: 'Resize' }).click();
  await dialog.getByLabel('Size').fill('0.5');
  await dialog.getByRole('button', { name: 'Resize' }).click();
  await expect(row).toContainText('512 MiB');
  await expectAccessible(page);
  await row.getByRole('button', { name: 'Remove' }).click();
  await dialog.getByRole('button', { name: 'Remove' }).click();
  await expect(page.getByText('This project has no volumes')).toBeVisible();
});

test('a workspace is created, stopped, changed and removed', async ({ page }) => {
  await openAs(page, 'admin', '/tasks/workspaces');
  const dialog = page.getByRole('dialog');
  const row = page.getByRole('row', { name: /notebook/ });
  await page.getByRole('button', { name: 'Create workspace' }).click();
  await page.getByLabel('Name', { exact: true }).fill('notebook');
  await unfold(page, 'Server size');
  await page.getByLabel('Memory').fill('256 MiB');
  await page.getByRole('button', { name: 'See the price' }).click();
  await dialog.getByLabel('Size of the home').fill('0.1');
  await expect(dialog).toContainText(/Costs at most [\d.]+ CNY in total/);
  await dialog.getByRole('button', { name: 'Create workspace' }).click();
  await expect(row.getByRole('link', { name: 'Terminal' })).toHaveAttribute('href', /tab=terminal/);
  await expectAccessible(page);

  await row.getByRole('button', { name: 'Extend' }).click();
  await expect(dialog).toContainText(/costs at most [\d.]+ CNY/i);
  const extension = page.waitForRequest(/\/notebook\/extend\?quote=./);
  await dialog.getByRole('button', { name: 'Extend' }).click();
  expect((await extension).headers()).toHaveProperty('idempotency-key');
  await expect(dialog).toBeHidden();

  const task = await row.getByRole('link', { name: 'notebook' }).getAttribute('href');
  await row.getByRole('button', { name: 'Stop' }).click();
  await dialog.getByRole('button', { name: 'Stop' }).click();
  await expect(row).toContainText('Stopped');

  await page.goto(task);
  await expect(page.getByRole('button', { name: 'Start workspace' })).toBeVisible();
  await expect(page.getByRole('button', { name: /^Retry$|rerun/i })).toHaveCount(0);
  await page.getByRole('button', { name: 'Start workspace' }).click();
  await expect(dialog).toContainText(/Costs at most [\d.]+ CNY in total/);
  await page.goto('/tasks/workspaces');

  const item = (id, amount_micro) => ({ id, cost: { amount_micro, currency: 'CNY' } });
  await page.route('**/v1/costs?*', (route) => {
    const [workspace, home] = new URL(route.request().url()).searchParams.get('id').split(',');
    return route.fulfill({ json: { items: [item(workspace, 2e6), item('other', 9e6), item(home, 1e6)] } });
  });
  await page.reload();
  await expect(row).toContainText('2.00 CNYHome: 1.00 CNY');

  await row.getByRole('button', { name: 'Edit' }).click();
  await dialog.getByLabel('Accelerators').fill('H800:2');
  await dialog.getByRole('button', { name: 'Save' }).click();
  await expect(row).toContainText('H800:2');
  await row.getByRole('button', { name: 'Remove' }).click();
  await dialog.getByRole('button', { name: 'Remove' }).click();
  await expect(page.getByText('This project has no workspaces')).toBeVisible();
});

test('a running task shows what it uses', async ({ page }) => {
  const id = await submit('measured', 'sleep 600');
  await openAs(page, 'admin', `/tasks/${id}`);
  await page.locator('.tab-links').getByRole('link', { name: 'Usage' }).click();
  await expect(page.locator('.stat', { hasText: 'Memory in use' })).toContainText(/peak \d/);
  await expect(page.getByRole('img', { name: 'Cores in use' }).locator('canvas')).toBeVisible();
  await expectAccessible(page);
  await call('POST', `/v1/tasks/${id}/cancel`, {});
});

test('a live log is shown across its gap, and a task that waits for it has a page', async ({ page }) => {
  const id = await submit('chatty', "seq -f '%01023.0f' 4096; echo last; sleep 600", {
    placement: { regions: [SHORT_LOGS] },
  });
  const waiting = await submit('patient', 'true', { after: [id] });
  await openAs(page, 'admin', `/tasks/${waiting}`);
  await expect(page.getByRole('alert')).toContainText('The task waits for other tasks');
  await expect(page.getByRole('link', { name: `See task ${id}` })).toHaveAttribute('href', `/tasks/${id}?tab=logs`);
  await expect(page.locator('.tab-links a')).toHaveText(['Summary', 'Logs', 'Document', 'Lineage']);
  await page.getByRole('link', { name: 'Lineage' }).click();
  await expect(page.getByRole('button', { name: /patient/ })).toBeVisible();

  await expect.poll(async () => (await call('GET', `/v1/tasks/${id}/logs:size`)).stdout_bytes).toBe((4 << 20) + 5);
  await page.goto(`/tasks/${id}?tab=logs&find=last`);
  await expect(page.locator('.log-row').last()).toHaveText('last');
  await call('POST', `/v1/tasks/${id}/cancel`, {});
  await expect(page.locator('.page-header .status')).toHaveText('Cancelled');
  await expect(page.locator('.log-tools [role=status]')).toHaveText('1 / 1');
  await page.getByLabel('Search the log').fill('bytes are left out');
  await expect(page.locator('.log-row', { has: page.locator('mark.current') })).toContainText('[causeway:');
});
