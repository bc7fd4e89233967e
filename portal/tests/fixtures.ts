// Every test fails on a console error that it did not announce, and can check a page with axe.
import { mkdirSync, readFileSync, utimesSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { expect, test as base } from '@playwright/test';
import { call, HOME, node, PASSWORD } from './ring';

export { expect };

const AXE = readFileSync('node_modules/axe-core/axe.min.js', 'utf8');

/** Markup that throws, and so fails the test, if a page ever treats it as HTML. */
export const MARKUP = '<img src=x onerror="throw 1"><b>bold</b>';

/** Runs in the page. Without a GPU, each frame of a loading page's shimmer is painted by the processor. */
function stopShimmer() {
  const sheet = new CSSStyleSheet();
  sheet.replaceSync('.ant-skeleton * { animation: none !important; }');
  document.adoptedStyleSheets.push(sheet);
}

export const test = base.extend({
  page: async ({ page }, use) => {
    await page.addInitScript(stopShimmer);
    await use(page);
  },
  // eslint-disable-next-line no-empty-pattern -- Playwright reads a fixture's dependencies from this pattern.
  baseURL: ({}, use) => use(node().url),
  /** Push a pattern here for each kind of console error that the test provokes. */
  expectedErrors: [
    async ({ context }, use) => {
      const [expected, errors] = [[], []];
      context.on(
        'console',
        (message) => message.type() === 'error' && errors.push(`${message.text()} ${message.location().url}`),
      );
      context.on('weberror', (error) => errors.push(String(error.error().stack)));
      await use(expected);
      expect(errors.filter((error) => !expected.some((pattern) => pattern.test(error)))).toEqual([]);
    },
    { auto: true },
  ],
});

/** Opens `path` as the user who has this role. */
export async function openAs(page, role, path) {
  const response = await page.request.post('/v1/sessions', {
    data: { user: `test-${role}`, password: PASSWORD, cookie: true },
  });
  expect(response.ok()).toBe(true);
  await page.goto(path);
}

/** Follows an address as a link would, without loading the application again. */
export async function visit(page, address) {
  await page.evaluate((to) => {
    history.pushState(null, '', to);
    dispatchEvent(new PopStateEvent('popstate'));
  }, address);
}

export async function loaded(page) {
  await expect(page.locator('h1, .notice').first()).toBeVisible();
  await expect(page.locator('.loading')).toHaveCount(0);
}

/** Runs in the page, and returns only text: copying axe's whole report out of the browser is slow. */
async function seriousViolations() {
  // A violation has its rule's impact, so the other rules need not run. Only axe's own table has the impacts.
  const lesser = window.axe._audit.rules.filter(({ impact }) => impact === 'minor' || impact === 'moderate');
  const rules = Object.fromEntries(lesser.map(({ id }) => [id, { enabled: false }]));
  const { violations } = await window.axe.run({ resultTypes: ['violations'], rules });
  return violations.flatMap(({ id, nodes }) =>
    nodes.map(({ html, failureSummary }) => `${id}: ${html} ${failureSummary}`),
  );
}

export async function expectAccessible(page) {
  await loaded(page);
  if (!(await page.evaluate(() => 'axe' in window))) await page.evaluate(AXE);
  expect.soft(await page.evaluate(seriousViolations), page.url()).toEqual([]);
}

/** Fills the open dialog's fields by their labels, presses its button, and waits until it has closed. */
export async function fillDialog(page, button, fields = {}) {
  const dialog = page.getByRole('dialog');
  for (const [label, value] of Object.entries(fields)) await dialog.getByLabel(label, { exact: true }).fill(value);
  // A field's list of suggestions may cover the button.
  await dialog.locator('.ant-modal-title').click();
  await dialog.getByRole('button', { name: button, exact: true }).click();
  await expect(dialog).toHaveCount(0);
}

/** Opens a folded part of the form, which must be closed. */
export async function unfold(page, title) {
  await page.locator('.fold:not([open]) > summary').getByText(title, { exact: true }).click();
}

/** Writes `files` into `folder`, and chooses that with the button `label`. */
export async function chooseFolder(page, label, folder, files) {
  for (const [path, text] of Object.entries(files)) {
    mkdirSync(dirname(join(folder, path)), { recursive: true });
    writeFileSync(join(folder, path), text);
    utimesSync(join(folder, path), 1_700_000_000, 1_700_000_000);
  }
  const chooser = page.waitForEvent('filechooser');
  await page.getByRole('button', { name: label, exact: true }).click();
  await (await chooser).setFiles(folder);
}

/** Submits a shell script and returns the task's id. */
export async function submit(name, script, more = {}, project?) {
  const task = { name, command: ['sh', '-c', script], resources: { cpu: 1, memory: '256Mi' }, ...more };
  return (await call('POST', '/v1/tasks', task, HOME, project)).id;
}
