// A service's page: its replicas, a prompt, scaling, editing and taking it down.
import { expect, expectAccessible, fillDialog, MARKUP, openAs, submit, test } from './fixtures';
import { call, cli, HOME } from './ring';

/** Streams the prompt back. */
const ENGINE = `
import http.server, json, os
class Engine(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200); self.send_header("Content-Type", "text/event-stream"); self.end_headers()
    def do_POST(self):
        prompt = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["messages"][0]["content"]
        self.do_GET()
        for text in ["You wrote: ", prompt]:
            self.wfile.write(f"data: {json.dumps({'choices': [{'delta': {'content': text}}]})}\\n\\n".encode())
        self.wfile.write(b"data: [DONE]\\n\\n")
http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Engine).serve_forever()`;

test('a model is tried, scaled and taken down', async ({ page, expectedErrors }) => {
  const document = { name: 'echo', command: ['python3', '-c', ENGINE], service: { model: 'echo-1' } };
  await call('PUT', '/v1/services/echo', document, HOME, 'browser');
  await openAs(page, 'submitter', '/tasks/services?project=browser');
  await page.getByRole('link', { name: 'echo' }).click();
  await page.getByRole('textbox', { name: 'Prompt' }).fill(MARKUP);
  await page.getByRole('button', { name: 'Send' }).click();
  await expect(page.getByRole('log', { name: 'Response' })).toHaveText(`You wrote: ${MARKUP}`);
  await expect(page.getByRole('group', { name: 'Replicas' })).toContainText('Ready');
  await expect(page.getByRole('img', { name: 'Requests per minute' })).toBeVisible();
  await expectAccessible(page);

  await page.getByRole('button', { name: 'Scale' }).click();
  await fillDialog(page, 'Scale', { 'Fewest replicas': '0', 'Most replicas': '0' });
  await expect(page.getByText('Scaled to zero', { exact: true })).toBeVisible();
  // The service's page may refresh once more before the list replaces it.
  expectedErrors.push(/404.*\/v1\/services\/echo/);
  await page.getByRole('button', { name: 'Take down' }).click();
  await fillDialog(page, 'Take down');
  await expect(page.getByText('This project has no services')).toBeVisible();
});

test('a result becomes a service, which is edited without losing a setting', async ({ page, expectedErrors }) => {
  const more = { env: { STYLE: 'plain' }, outputs: [{ path: 'model/' }] };
  const id = await submit('Trained_v2', 'mkdir model; echo 1 > model/weights', more, 'browser');
  cli(['task', 'status', id, '--wait']);

  const path = '/v1/services/trained-v2-service';
  const service = () => call('GET', path, undefined, HOME, 'browser');
  const confirm = async (button) => {
    await page.getByRole('button', { name: 'See the price' }).click();
    await expect(page.getByRole('dialog')).toContainText('Costs at most');
    await fillDialog(page, button);
    await expect(page.getByRole('heading', { level: 1 })).toHaveText('trained-v2-service');
  };

  await openAs(page, 'submitter', `/tasks/${id}`);
  await page.getByRole('link', { name: 'Serve model/' }).click();
  await expect(page.getByLabel('Path of the input')).toHaveValue('model');
  await confirm('Start service');

  try {
    await expect.poll(async () => (await service()).state, { timeout: 120_000 }).toBe('ready');
    const before = await service();

    await page.getByRole('button', { name: 'Edit', exact: true }).click();
    await expect(page.getByLabel('Variable', { exact: true })).toHaveValue('STYLE');
    await page.getByLabel('Replicas').fill('1..2');
    await confirm('Update service');

    // Any other difference in the replicas' document would have made a new version.
    expect(await service()).toMatchObject({ version: before.version, spec: { ...before.spec, max_replicas: 2 } });
  } finally {
    // The page may refresh after the service is gone.
    expectedErrors.push(/404.*trained-v2-service/);
    await call('DELETE', path, undefined, HOME, 'browser');
  }
});
