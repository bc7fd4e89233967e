// A researcher's work without the CLI: a dataset, a sweep that reads it, and a run's web app.
import { mkdirSync, writeFileSync } from 'node:fs';
import { expect, expectAccessible, openAs, submit, test, unfold } from './fixtures';
import { call } from './ring';

test('a sweep reads an uploaded dataset, and its elements are sorted by a metric', async ({ page }, { outputDir }) => {
  mkdirSync(`${outputDir}/losses`, { recursive: true });
  writeFileSync(`${outputDir}/losses/0.json`, '{"loss": 0.75}');
  writeFileSync(`${outputDir}/losses/1.json`, '{"loss": 0.25}');

  await openAs(page, 'submitter', '/tasks/datasets?project=browser');
  const dialog = page.getByRole('dialog');
  await page.getByRole('button', { name: 'Upload dataset' }).click();
  await dialog.getByLabel('Name').fill('losses');
  await dialog.getByLabel('Folder', { exact: true }).setInputFiles(`${outputDir}/losses`);
  await dialog.getByRole('button', { name: 'Upload dataset' }).click();
  await expect(dialog).toContainText('Stored as losses@1.');
  await dialog.getByRole('button', { name: 'Close' }).last().click();

  await page.getByRole('link', { name: 'Runs', exact: true }).click();
  await page.getByRole('button', { name: 'New task' }).click();
  await page.getByRole('textbox', { name: 'Shell script' }).fill('cp losses/$CAUSEWAY_ARRAY_INDEX.json metrics.json');
  await unfold(page, 'Data and models');
  await page.getByLabel('Add a dataset').click();
  await page.getByTitle(/^losses/).click();
  await page.getByRole('button', { name: 'Add output' }).click();
  await page.getByLabel('Path of the output').fill('metrics.json');
  await unfold(page, 'Sweep and limits');
  await page.getByLabel('Sweep over indexes').fill('0-1');
  await page.getByRole('button', { name: 'Get offers' }).click();
  await expect(dialog).toContainText('All 2 elements cost at most');
  await dialog.getByRole('button', { name: 'Submit', exact: true }).click();

  const rows = page.getByRole('group', { name: 'Elements' }).locator('tbody tr');
  await expect(rows.filter({ hasText: /0\.[27]5/ })).toHaveCount(2);
  await page.getByRole('columnheader', { name: 'loss' }).click();
  await expect(rows).toContainText(['0.25', '0.75']);
  await expect(page.getByText(/^Total of 2:/)).toBeVisible();
  await expectAccessible(page);
});

/** Announces itself as TensorBoard does, and shows the cookies that it gets. */
const TENSORBOARD = `#!/usr/bin/env python3
import http.server, sys
prefix = dict(word.split("=") for word in sys.argv[1:])["--path_prefix"]
class App(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200); self.send_header("Content-Type", "text/html"); self.end_headers()
        self.wfile.write(f"first page: {self.path == prefix + '/'}; cookies: {self.headers['Cookie']}".encode())
server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), App)
print(f"TensorBoard 2.18.0 at http://127.0.0.1:{server.server_port}{prefix}/ (Press CTRL+C to quit)", flush=True)
server.serve_forever()`;

test("a run's app opens on another origin, for one browser", async ({ page, context, expectedErrors }) => {
  const script = 'printf %s "$APP" > tensorboard; chmod +x tensorboard; echo installed; sleep 300';
  const id = await submit('watched', script, { env: { APP: TENSORBOARD, PATH: '.:/usr/bin:/bin' } }, 'browser');
  await openAs(page, 'submitter', `/tasks/${id}`);
  await expect(page.getByText('installed', { exact: true })).toBeVisible();
  await page.getByRole('button', { name: 'TensorBoard' }).click();
  await page.getByRole('dialog').getByRole('button', { name: 'Start' }).click();
  const link = await page.getByRole('link', { name: 'Open TensorBoard' }).getAttribute('href');

  await page.goto(link);
  await expect(page.locator('body')).toHaveText('first page: True; cookies: None');
  expect(new URL(page.url()).hostname).toMatch(/^causeway-app-\w{32}\.localhost$/);

  expectedErrors.push(/403.*causeway-app-/);
  await context.clearCookies();
  expect((await page.reload()).status()).toBe(403);
  expect((await page.goto(link)).status()).toBe(403);
  await call('POST', `/v1/tasks/${id}/cancel`, {});
});
