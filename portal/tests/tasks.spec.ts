import { readFileSync } from 'node:fs';
import { expect, expectAccessible, MARKUP, openAs, submit, test } from './fixtures';
import { call, cli, SHORT_LOGS } from './ring';

test('a task is checked while typing, planned, submitted and followed to its output', async ({ page }) => {
  await openAs(page, 'submitter', '/tasks/new?mode=yaml');
  await page.getByLabel('Task document').fill('name: shout\ncomand: [sh]\n');
  await expect(page.locator('.problems')).toContainText('comand');

  const command = ['sh', '-c', 'echo first; sleep 2; echo second; tr a-z A-Z < words.txt > loud.txt'];
  await page
    .getByLabel('Task document')
    .fill(`name: shout\ncommand: ${JSON.stringify(command)}\noutputs: [{ path: loud.txt }]\n`);
  await page
    .locator('.file-picker input')
    .setInputFiles({ name: 'words.txt', mimeType: 'text/plain', buffer: Buffer.from('hello') });
  await expect(page.getByLabel('Task document')).toHaveValue(/digest/);
  await page.getByRole('button', { name: 'Get offers' }).click();
  const run = page.getByRole('button', { name: /^Run in/ });
  await expect(run).toBeVisible();
  await expectAccessible(page);
  await run.click();

  await page.locator('.tab-links').getByRole('link', { name: 'Logs' }).click();
  await expect(page.locator('.log-row')).toContainText(['first', 'second']);
  await expect(page.locator('.page-header .status')).toHaveText('Succeeded');
  await page.locator('.tab-links').getByRole('link', { name: 'Summary' }).click();
  const download = page.waitForEvent('download');
  await page.getByRole('button', { name: 'Download loud.txt' }).click();
  expect(readFileSync(await (await download).path(), 'utf8')).toBe('HELLO');
});

test("one click from the list shows why a task is not placed, and a failure's last log lines", async ({ page }) => {
  await submit('too-big', 'true', { resources: { chips: { model: 'NVH800S80', count: 64 } } });
  await submit('broken', 'echo no such manifest >&2; exit 3');
  await openAs(page, 'viewer', '/tasks?q=too-big');
  await page.getByRole('button', { name: /No server is large enough/ }).click();
  await expect(page.getByRole('dialog')).toContainText('dalian');
  await expect(page.getByRole('dialog')).toContainText('No chip of the requested model');
  await expectAccessible(page);

  await page.goto('/tasks?q=broken');
  await page.getByRole('button', { name: /non-zero code/ }).click();
  await expect(page.getByRole('dialog')).toContainText('no such manifest');
});

test('several tasks are cancelled at once, after a confirmation', async ({ page }) => {
  const ids = [await submit('bulk-1', 'sleep 600'), await submit('bulk-2', 'sleep 600')];
  await openAs(page, 'operator', '/tasks?q=bulk-');
  await expect(page.getByRole('link', { name: /^bulk-/ })).toHaveCount(2);
  await page.getByRole('checkbox').first().check();
  await page.getByRole('button', { name: 'Cancel 2 tasks' }).click();
  await page.getByRole('dialog').getByRole('button', { name: 'Cancel 2 tasks' }).click();
  for (const id of ids) await expect.poll(async () => (await call('GET', `/v1/tasks/${id}`)).state).toBe('cancelled');
});

test("markup in a task's name and log stays text", async ({ page }) => {
  const id = await submit(MARKUP, 'echo "$LINE"', { env: { LINE: `<script>throw 2</script>${MARKUP}` } });
  await openAs(page, 'viewer', '/tasks');
  await page.getByRole('link', { name: MARKUP }).click();
  await expect(page.getByRole('heading', { level: 1 })).toHaveText(MARKUP);
  await page.goto(`/tasks/${id}?tab=logs&find=img`);
  await expect(page.locator('.log-row').first()).toHaveText(`<script>throw 2</script>${MARKUP}`);
  await expect(page.locator('main :is(img, b, script)')).toHaveCount(0);
});

test('a 64 MiB log is searched whole, and only the visible lines are in the page', async ({ page }) => {
  const id = await submit('long-log', "seq -f '%063.0f' 1048576", { placement: { exclude_regions: [SHORT_LOGS] } });
  cli(['task', 'status', id, '--wait']);
  await openAs(page, 'viewer', `/tasks/${id}?tab=logs`);
  await page.evaluate(() => {
    window.pauses = [0];
    new PerformanceObserver((list) => window.pauses.push(...list.getEntries().map((entry) => entry.duration))).observe({
      type: 'longtask',
    });
  });
  await expect(page.locator('.log-row').last()).toContainText('1048576', { timeout: 150_000 });
  await page.getByLabel('Search the log').fill('000765432');
  await expect(page.locator('.log-row', { has: page.locator('mark.current') })).toContainText('765432', {
    timeout: 150_000,
  });
  expect(await page.locator('.log-row').count()).toBeLessThan(300);
  console.log(`longest pause with a 64 MiB log: ${await page.evaluate(() => Math.max(...window.pauses))} ms`);
});
