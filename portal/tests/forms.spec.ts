// Every form shows the node's refusal of each of its fields.
//
// The refusals are made up in the node's format, because no value makes the node refuse a checkbox, or a field that the
// form checks itself. So these tests change nothing in the ring.
import { globSync, readFileSync } from 'node:fs';
import { expect, openAs, test, visit } from './fixtures';
import { FORMS, OTHER_FORMS, PUBLIC_FORMS, SAMPLES, type Form } from './forms';
import { call } from './ring';
import { useSamples } from './samples';

test.use({ viewport: { width: 1280, height: 800 } });

/** A dialog without children is a confirmation, and has no closing tag. */
const FORM_END = /<\/(form|Form|RequestForm|Dialog|DialogButton|QuotedDialog|QuotedButton)>/g;

/** Valid values, by a field's name or else its type. */
const VALUES = {
  amount: '1',
  currency: 'EUR',
  password: 'long-enough',
  sha256: 'b'.repeat(64),
  date: '2030-01-02',
  'datetime-local': '2030-01-02T03:04',
  decimal: '1',
  text: 'other',
};

test('the table has every form', () => {
  const found = globSync('**/*.tsx', { cwd: 'src' })
    .map((file) => [file.replace('.tsx', ''), readFileSync(`src/${file}`, 'utf8').match(FORM_END)?.length])
    .filter(([, count]) => count);

  const listed = [
    ...Object.entries(FORMS).map(([file, forms]) => [`features/${file}`, forms.length]),
    ...Object.entries(PUBLIC_FORMS).map(([file, forms]) => [file, forms.length]),
    ...Object.entries(OTHER_FORMS),
  ];
  expect(Object.fromEntries(listed), 'list each form in forms.ts').toEqual(Object.fromEntries(found));
});

/**
 * Runs in the page, where it is much cheaper than a route. Refuses `fakeNode.field` in every write, and in the read of the
 * path `fakeNode.reads`. `fakeNode.sent` has the fields of the last refused request.
 */
function refuseRequests() {
  const node = (window.fakeNode = { field: '', reads: '', sent: [] });
  const fetchFromRing = window.fetch;
  const responses = new Map();

  window.fetch = async (input, init) => {
    const request = new Request(input, init);
    const { pathname } = new URL(request.url);

    // These change nothing, and are not the request of a form.
    if (/\/watch$|:(validate|preview|inspect)$|versions:estimate$/.test(pathname)) return fetchFromRing(request);

    // Each refusal makes the page read everything again.
    if (request.method === 'GET' && pathname !== node.reads) {
      const key = `${request.headers.get('X-Project')} ${request.url}`;
      if (!responses.has(key)) responses.set(key, fetchFromRing(request, { signal: null }));
      return (await responses.get(key)).clone();
    }

    const field_errors = [{ field: node.field, message: `the node refuses ${node.field} here` }];
    node.sent = Object.keys((await request.json().catch(() => null)) ?? {});
    return Response.json({ code: 'invalid', detail: 'the request is invalid', field_errors }, { status: 422 });
  };
}

/** Runs in the page. Describes the form's fields, whose ids are their paths after the form's name. */
function fieldsOf(form) {
  const items = form.querySelectorAll('.ant-form-item:has(input, textarea)');

  return [...items].map((item) => {
    const id = item.querySelector('.ant-form-item-control-input [id]')?.id;
    if (!id) throw new Error(`this field has no id: ${item.textContent}`);

    const path = form.id ? id.slice(form.id.length + 1) : id;
    const name = path.replace(/_(\d+)_/, '.$1.').replace(/^(path|times)_/, '$1.');

    const input = item.querySelector('input, textarea');
    const isSelect = item.querySelector('.ant-select:not(.ant-select-auto-complete)');
    const isChoice = ['radio', 'checkbox'].includes(input.type);
    const textType = input.inputMode === 'decimal' ? 'decimal' : input.type;
    const chosen = item.querySelector(':checked, .ant-select-content-has-value, .ant-select-selection-item');
    const isMissing = item.querySelector('.ant-form-item-required') && !(isSelect || isChoice ? chosen : input.value);
    return { id, name, type: isSelect ? 'select' : isChoice ? 'choice' : textType, isMissing: Boolean(isMissing) };
  });
}

/** Runs in the page. Sends the form's request again, unless it is not ready for that, and has the node refuse `field`. */
function resend(form, { field, reads, quoted }) {
  const again = [...form.querySelectorAll('button')].find(({ textContent }) => textContent === 'Ask again');
  if (quoted && !again) return false;

  Object.assign(window.fakeNode, { field, reads });
  if (quoted) again.click();
  else form.requestSubmit();
  return true;
}

/** Runs in the page. Returns the fields whose refusal is in view, the ids of the marked fields, and the refusals at those. */
function refusalsOf(form) {
  const refusedIn = (element) =>
    [...element.textContent.matchAll(/the node refuses (\S+) here/g)].map(([, name]) => name);
  const isInView = (element) => {
    const { x, y, width, height } = element.getBoundingClientRect();
    return element.contains(document.elementFromPoint(x + width / 2, y + height / 2));
  };

  const messages = [...form.closest('[role=dialog], main').querySelectorAll('.error-detail, td')];
  const marked = [...form.querySelectorAll('.ant-form-item-has-error')];
  return {
    shown: messages.filter(isInView).flatMap(refusedIn),
    marked: marked.map((item) => item.querySelector('.ant-form-item-control-input [id]')?.id),
    notes: marked.flatMap(refusedIn),
  };
}

async function enter(page, { id, name, type }, value = VALUES[name] ?? VALUES[type] ?? VALUES.text) {
  const control = page.locator(`[id="${id}"]`);

  if (type === 'select') {
    await control.click();
    await page.locator(`.ant-select-dropdown:has([id="${id}_list"]) .ant-select-item-option`).first().click();
  } else if (type === 'choice') {
    await control.locator('input:enabled').first().check();
  } else if (type === 'file') {
    const isFolder = (await control.getAttribute('webkitdirectory')) !== null;
    await control.setInputFiles(isFolder ? 'scripts' : 'tsconfig.json');
  } else {
    await control.fill(value);
  }
  // A list of options would cover the next field.
  if (type !== 'choice') await control.blur();
}

async function expectRefusals(page, entry: Form) {
  const { open, prepare, fill = {}, choose = [], reads, quoted, unmarked } = entry;

  await prepare?.(page);
  if (open) await page.locator(`main button:has(> :text-is("${open}")):enabled`).first().dispatchEvent('click');
  const form = await page.locator(open ? '[role=dialog] form' : 'main form').elementHandle();

  const fields = await form.evaluate(fieldsOf);
  for (const field of fields)
    if (field.isMissing || field.name in fill || choose.includes(field.name))
      await enter(page, field, fill[field.name]);

  const expectShown = async (field, id?) => {
    const often = { message: `the refusal of ${field}`, intervals: [20] };
    const marks = id ? { marked: [id], notes: [field] } : { marked: [], notes: [] };
    await expect.poll(() => form.evaluate(resend, { field, reads, quoted }), often).toBe(true);
    await expect.poll(() => form.evaluate(refusalsOf), often).toEqual({ shown: [field], ...marks });
  };

  await expectShown('unknown');
  for (const { name, id } of fields) await expectShown(name, !unmarked && id);

  // The request may have fields that the form lacks, or calls otherwise.
  for (const name of await page.evaluate(() => window.fakeNode.sent))
    if (!fields.some((field) => field.name === name)) await expectShown(name);

  await page.evaluate(() => Object.assign(window.fakeNode, { field: '', reads: '' }));
  if (open) await page.locator('.ant-modal-close').dispatchEvent('click');
}

/** Goes by way of an empty page, so that no button of the previous page is taken for one of this. */
async function goTo(page, address) {
  if (page.url().endsWith(address)) return;

  await visit(page, '/nowhere');
  await page.waitForFunction(() => !document.querySelector('main :is(h1, button, form)'));
  await visit(page, address);
}

const sectionOf = ([file]) => file.split('/')[0];

for (const [section, files] of Map.groupBy(Object.entries(FORMS), sectionOf)) {
  test(`each form of ${section} shows the refusal of each field`, async ({ page, expectedErrors }) => {
    test.setTimeout(600_000);
    // The ring does not have what a sample's page reads besides.
    expectedErrors.push(/40[04].*(sample|0{25}|gpus)/);
    const scheduling = { ...(await call('GET', '/v1/scheduling-policy')), overridden: ['runtime_ms_max'] };

    await useSamples(page, { ...SAMPLES, 'scheduling-policy': scheduling });
    await page.addInitScript(refuseRequests);
    await openAs(page, 'admin', '/nowhere');

    for (const [file, forms] of files) {
      for (const form of forms) {
        await test.step(`${file}: ${form.open ?? form.at}`, async () => {
          await goTo(page, form.at);
          await expectRefusals(page, form);
        });
      }
    }
  });
}

test('the forms for signing in and joining show the refusal of each field', async ({ page }) => {
  await page.addInitScript(refuseRequests);
  const json = { project: 'default', role: 'viewer', invited_by: 'ann', creates_account: true };
  await page.route('**/v1/project-invitations:inspect', (route) => route.fulfill({ json }));

  for (const form of Object.values(PUBLIC_FORMS).flat()) {
    await page.goto(form.at);
    await expectRefusals(page, form);
  }
});

// The task's form edits a document, which the node checks after each pause in typing.
test('the form of tasks, services and workspaces shows the refusal of each field', async ({ page }) => {
  const refusalOf = (field) => `the node refuses ${field} here`;
  let refused;
  await page.route('**/v1/tasks:validate', (route) => {
    const errors = refused ? [{ field: refused, message: refusalOf(refused) }] : [];
    return route.fulfill({ json: { valid: false, errors, warnings: [] } });
  });
  await page.clock.install();
  await openAs(page, 'submitter', '/nowhere');

  const checked = new Set();
  for (const kind of ['task', 'service', 'workspace']) {
    await goTo(page, `/tasks/new?kind=${kind}`);
    const name = page.getByLabel('Name', { exact: true });
    await expect(name).toBeVisible();
    await page.locator('.fold').evaluateAll((folds) => folds.forEach((fold) => (fold.open = true)));

    const fields = await page.locator('[data-field]').evaluateAll((all) => all.map(({ dataset }) => dataset.field));
    for (refused of new Set(fields).difference(checked)) {
      checked.add(refused);
      await name.fill(`edit-${checked.size}`);
      await page.clock.fastForward(300);

      await expect(page.locator(`[data-field="${refused}"]`).first()).toContainText(refusalOf(refused));
      await expect(page.locator('.problems').getByText(refusalOf(refused))).toBeInViewport();
    }
  }
  expect([...checked]).toEqual(expect.arrayContaining(['name', 'resources.memory', 'service.replicas']));
});
