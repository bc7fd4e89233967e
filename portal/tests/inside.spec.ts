// The terminal and the files of a running task.
import { readFileSync } from 'node:fs';
import { expect, openAs, submit, test } from './fixtures';
import { call } from './ring';

test('a file that is written in the terminal is downloaded from the files', async ({ page }) => {
  const id = await submit('entered', 'sleep 300', {}, 'browser');
  await openAs(page, 'submitter', `/tasks/${id}?tab=terminal`);
  const terminal = page.getByRole('group', { name: 'Terminal' }).locator('.xterm-rows');
  await expect(terminal).toContainText('$');
  await page.keyboard.type("mkdir made; echo '<b>'$((6 * 7)) | tee made/page.html; exit 3\n");
  await expect(terminal).toContainText('<b>42');
  await expect(page.getByText('The shell has exited with code 3.')).toBeVisible();

  await page.getByRole('link', { name: 'Files', exact: true }).click();
  await page.getByRole('button', { name: 'made/' }).click();
  const download = page.waitForEvent('download');
  await page.getByRole('link', { name: 'page.html' }).click();
  expect(readFileSync(await (await download).path(), 'utf8')).toBe('<b>42\n');
  await call('POST', `/v1/tasks/${id}/cancel`, {});
});
