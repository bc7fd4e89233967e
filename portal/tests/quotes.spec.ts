// The price that the user confirms is that of what starts.
import { expect, openAs, submit, test, unfold } from './fixtures';
import { call, cli, HOME } from './ring';

const button = (within, name) => within.getByRole('button', { name, exact: true });
const fact = (within, name) => within.locator(`dt:text-is("${name}") + dd`);

/** Waits for the page of a task that was just submitted, and returns the task's id. */
async function shownTask(page) {
  await expect(page).toHaveURL(/\/tasks\/\w{26}/);
  return /\w{26}/.exec(page.url())[0];
}

test.describe('with a cheap and an expensive server', () => {
  const PRICES = { cheap: '2', expensive: '3600' };
  const resources = { chips: { model: 'GENNPU', count: 1 }, cpu: 1, memory: '1Gi' };
  const task = { name: 'whole', run: 'true', resources, objective: 'cost', checkpoint: { path: 'state' } };

  test.beforeAll(async () => {
    const classes = [{ servers: '1', cores: '4', memory: '8G', storage: '100G', chip: 'GENNPU', chips: '1' }];
    for (const [pool, chip_price] of Object.entries(PRICES))
      await call('POST', '/v1/pool-form', { pool, backend: 'local', currency: 'CNY', chip_price, classes });

    const offers = async () => (await call('POST', '/v1/tasks:quote?hold=false', task)).plan.offers;
    await expect.poll(offers).toMatchObject([{ pool: 'cheap' }]);
  });

  test.afterAll(async () => {
    for (const pool of Object.keys(PRICES)) await call('POST', `/v1/pool-definitions/${pool}/retire`, {});
  });

  test("the chosen offer sets the expected cost, and the user's own hold does not displace the task", async ({
    page,
  }) => {
    await openAs(page, 'submitter', '/tasks/new?mode=yaml');
    await page.getByLabel('Task document').fill(JSON.stringify(task));
    const dialog = page.getByRole('dialog');

    await button(page, 'Get offers').click();
    await expect(fact(dialog, 'Expected')).toHaveText('2.00 CNY in total');
    await button(dialog, 'Cancel').click();

    await button(page, 'Get offers').click();
    await expect(dialog.locator('dd', { hasText: `${HOME} / cheap` })).toHaveCount(1);
    await dialog.getByRole('button', { name: /^(Run in|Submit)/ }).click();

    const id = await shownTask(page);
    cli(['task', 'status', id, '--wait']);
    expect((await call('GET', `/v1/tasks/${id}`)).place).toMatchObject({ pool: 'cheap' });
  });
});

test('a task with a start time is submitted, and waits', async ({ page }) => {
  await openAs(page, 'submitter', '/tasks/new');
  await unfold(page, 'Sweep and limits');
  await page.getByLabel('Start', { exact: true }).fill(new Date(Date.now() + 7_200_000).toISOString());
  await button(page, 'Get offers').click();
  await expect(page.getByRole('dialog')).toContainText('The task costs at most');
  await page.locator('.ant-modal-footer .ant-btn-primary').click();

  const id = await shownTask(page);
  expect(await call('GET', `/v1/tasks/${id}`)).toMatchObject({ state: 'pending', runs: 0 });
  await call('POST', `/v1/tasks/${id}/cancel`, {});
});

test('several tasks are run again, each at its own quote', async ({ page }) => {
  for (const name of ['again-1', 'again-2']) cli(['task', 'status', await submit(name, 'true'), '--wait']);
  const submitted = [];
  page.on(
    'request',
    (request) => /\/v1\/tasks\?/.test(request.url()) && request.method() === 'POST' && submitted.push(request.url()),
  );

  await openAs(page, 'admin', '/tasks?q=again-');
  await expect(page.getByRole('link', { name: /^again-/ })).toHaveCount(2);
  await page.getByRole('checkbox').first().check();
  await button(page, 'Rerun 2 tasks').click();

  const dialog = page.getByRole('dialog');
  await expect(dialog.getByText(/costs at most [\d.]+ CNY/i)).toHaveCount(2);
  await button(dialog, 'Rerun 2 tasks').click();
  await expect(dialog).toContainText('Submitted 2 tasks');
  expect(submitted).toEqual([expect.stringContaining('quote='), expect.stringContaining('quote=')]);
});

test('the price of a workspace with a placement includes its home', async ({ page }) => {
  const { text } = await call('GET', '/v1/tariffs/standard');
  await call('PUT', '/v1/tariffs/standard', { text: text.replace('[price]', '[price]\nstorage_gib_day = 1') });

  try {
    await openAs(page, 'submitter', '/tasks/new?kind=workspace&mode=yaml');
    await page.getByLabel('Task document').fill(`name: housed\nplacement: { regions: [${HOME}] }\n`);
    await button(page, 'See the price').click();
    await expect(page.getByRole('dialog')).toContainText(/Its home and snapshots cost up to 2\d\.\d\d CNY a day/);
  } finally {
    await call('PUT', '/v1/tariffs/standard', { text });
  }
});
