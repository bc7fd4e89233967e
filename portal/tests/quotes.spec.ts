// The price that the user confirms is that of what starts.
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { roundedUp } from '../src/features/billing/currency';
import { expect, fillDialog, openAs, submit, test, unfold } from './fixtures';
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

    // The default home gets no price on a disk without space for it.
    const dialog = page.getByRole('dialog');
    await dialog.getByLabel('Size of the home').fill('2');
    await expect(dialog).toContainText(/Its home and snapshots cost up to 2\.\d\d CNY a day/);
  } finally {
    await call('PUT', '/v1/tariffs/standard', { text });
  }
});

/** Confirms the open dialog, and checks that its request names a quote. */
async function confirmQuoted(page, label) {
  const sent = page.waitForRequest(/[?&]quote=/);
  await fillDialog(page, label);
  await sent;
}

test('a volume does not grow at a price that rose after its quote', async ({ page, expectedErrors }) => {
  const { text } = await call('GET', '/v1/tariffs/standard');
  const setPrice = (price) =>
    call('PUT', '/v1/tariffs/standard', { text: text.replace('[price]', `[price]\nstorage_gib_day = ${price}`) });
  const dialog = page.getByRole('dialog');
  expectedErrors.push(/\/v1\/volumes\/grown\?quote=/);

  await setPrice(24);
  await call('POST', '/v1/volumes', { name: 'grown', size_bytes: 2 ** 27 });
  try {
    await openAs(page, 'admin', '/tasks/volumes?project=default');
    await button(page, 'Resize').click();
    await dialog.getByLabel('Size').fill('0.25');
    await expect(fact(dialog, 'Price per hour')).toHaveText('0.25 CNY');

    await setPrice(48);
    await button(dialog, 'Resize').click();
    await expect(fact(dialog, 'Price per hour')).toHaveText('0.50 CNY');
    expect(await call('GET', '/v1/volumes/grown')).toMatchObject({ size_bytes: 2 ** 27 });

    await confirmQuoted(page, 'Resize');
    expect(await call('GET', '/v1/volumes/grown')).toMatchObject({ size_bytes: 2 ** 28, price_hour_micro: 500_000 });
  } finally {
    await call('DELETE', '/v1/volumes/grown');
    await call('PUT', '/v1/tariffs/standard', { text });
  }
});

test('a booking is extended at the quote for the added time', async ({ page }) => {
  const from = new Date(Date.now() + 30 * 86_400_000).toISOString().replace(/T.*/, 'T12:00:00Z');
  const offers = await call('GET', `/v1/booking-offers?region=${HOME}&from=${from}`);
  const { pool, class: serverClass, currency, price_hour_micro } = offers.items.find((one) => one.price_hour_micro > 0);
  const order = { name: 'longer', region: HOME, pool, class: serverClass, servers: 1, from, duration_s: 86_400 };
  const { terms } = await call('POST', '/v1/bookings', { ...order, currency, price_hour_micro_max: price_hour_micro });
  const until = Date.parse(terms.until) + 86_400_000;

  try {
    await openAs(page, 'admin', '/billing/bookings');
    await button(page.getByRole('row', { name: /^longer/ }), 'Extend').click();
    const local = await page.evaluate((time) => new Date(time).toLocaleString('sv-SE').slice(0, 16), until);
    await page.getByLabel('New end').fill(local.replace(' ', 'T'));
    await expect(page.getByRole('dialog')).toContainText(`${roundedUp(24 * price_hour_micro, currency)} in total`);

    await confirmQuoted(page, 'Extend');
    expect(Date.parse((await call('GET', '/v1/bookings/longer')).terms.until)).toBe(until);
  } finally {
    await call('POST', '/v1/bookings/longer/cancel');
  }
});

test('a service is scaled, restarted and rolled back at its quote, which holds for no other change', async ({
  page,
}) => {
  const path = '/v1/services/quoted';
  const run = 'exec python3 -m http.server "$PORT" --bind 127.0.0.1';
  const isReady = (version) =>
    expect.poll(() => call('GET', path), { timeout: 90_000 }).toMatchObject({ state: 'ready', version });
  const dialog = page.getByRole('dialog');
  await call('PUT', path, { name: 'quoted', run, resources: { cpu: 1, memory: '256Mi' }, service: { ready: '/' } });

  try {
    const { id, costs } = await call('POST', `${path}/scale:quote`, { min_replicas: 1, max_replicas: 3 });
    const larger = call('POST', `${path}/scale?quote=${id}`, { min_replicas: 1, max_replicas: 4 });
    await expect(larger).rejects.toThrow('plan_changed');
    const price = `${roundedUp(costs[0].day_micro, costs[0].currency)} a day`;

    await isReady(1);
    await openAs(page, 'admin', '/tasks/services/quoted?project=default');
    await button(page, 'Scale').click();
    await dialog.getByLabel('Most replicas').fill('3');
    await expect(dialog).toContainText(price);
    await confirmQuoted(page, 'Scale');

    await button(page, 'Restart').click();
    await expect(dialog).toContainText(price);
    await confirmQuoted(page, 'Restart');
    await isReady(2);

    await button(page, 'Roll back').click();
    await expect(dialog).toContainText(price);
    await confirmQuoted(page, 'Roll back');
    expect(await call('GET', path)).toMatchObject({ version: 1, spec: { max_replicas: 3 } });
  } finally {
    await page.goto('about:blank');
    await call('DELETE', path);
  }
});

test('a dataset is copied at its quote', async ({ page }, { outputDir }) => {
  mkdirSync(outputDir, { recursive: true });
  writeFileSync(join(outputDir, 'words.txt'), 'quoted');
  cli(['data', 'put', 'copied', outputDir]);

  await openAs(page, 'admin', '/tasks/datasets?project=default');
  await button(page.getByRole('row', { name: /copied/ }), 'Copy to…').click();
  await page.getByRole('dialog').getByLabel('Region').click();
  await page.keyboard.press('Enter');
  await confirmQuoted(page, 'Copy');
});

test('a total above a free offer is explained', async ({ page }) => {
  await page.route('**/v1/tasks:quote*', async (route) => {
    const json = await (await route.fetch()).json();
    json.offer.hour_micro = 0;
    await route.fulfill({ json });
  });

  await openAs(page, 'submitter', '/tasks/new');
  await button(page, 'Get offers').click();
  await expect(page.getByRole('dialog')).toContainText('The best offer charges nothing per hour.');
});
