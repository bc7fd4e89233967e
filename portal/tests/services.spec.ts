// A service's page: its replicas, a prompt, scaling and taking it down.
import { expect, expectAccessible, fillDialog, MARKUP, openAs, test } from './fixtures';
import { call, HOME } from './ring';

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
  await expect(page.getByText('Scaled to zero')).toBeVisible();
  // The service's page may refresh once more before the list replaces it.
  expectedErrors.push(/404.*\/v1\/services\/echo/);
  await page.getByRole('button', { name: 'Take down' }).click();
  await fillDialog(page, 'Take down');
  await expect(page.getByText('This project has no services')).toBeVisible();
});
