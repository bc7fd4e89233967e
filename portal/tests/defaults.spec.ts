// What a form leaves out is completed safely by the node.
import { expect, fillDialog, openAs, submit, test } from './fixtures';
import { call, cli, HOME } from './ring';

const button = (within, name) => within.getByRole('button', { name, exact: true });

test("a price for chips alone does not give a pool's cores away", async ({ page }) => {
  const pool = { pool: 'chips-only', currency: 'CNY', chip_price: '20' };
  const server = { servers: '1', cores: '4', memory: '8G', storage: '100G', chip: 'GENGPU', chips: '1' };
  await openAs(page, 'admin', '/supply/new-pool');
  for (const [name, value] of Object.entries(pool)) await page.locator(`#${name}`).fill(value);
  for (const [name, value] of Object.entries(server)) await page.locator(`#classes_0_${name}`).fill(value);
  await page.keyboard.press('Escape');
  await page.locator('#backend').click();
  await page.getByTitle('local', { exact: true }).click();
  await button(page, 'Preview').click();
  await button(page, 'Save').click();
  await expect(page).toHaveURL('/supply/pools/chips-only');

  const offersToGuest = async (resources) => {
    const task = { name: 'guest', run: 'true', resources, objective: 'cost', placement: { regions: [HOME] } };
    return (await call('POST', '/v1/tasks:quote?hold=false', task, 'dalian')).plan.offers;
  };
  try {
    await expect
      .poll(() => offersToGuest({ chips: { model: 'GENGPU', count: 1 } }))
      .toMatchObject([{ pool: 'chips-only' }]);
    expect(await offersToGuest({ cpu: 1 })).toMatchObject([{ pool: 'general' }]);
  } finally {
    await call('POST', '/v1/pool-definitions/chips-only/retire', {});
  }
});

test('servers that are imported without storage get as much as they have memory', async ({ page }) => {
  const buffer = Buffer.from('pool,backend,servers,cores,memory\ndiskless,manual,2,64,512G\n');
  await openAs(page, 'operator', '/supply/import');
  await page.locator('.file-picker input').setInputFiles({ name: 'pools.csv', mimeType: 'text/csv', buffer });

  await expect(page.getByRole('row', { name: /^diskless/ })).toContainText('512 GiB memory, 512 GiB storage');
});

test("a new tariff applies at once, also if the browser's date is ahead of the node's", async ({ page }) => {
  await page.clock.setSystemTime(Date.now() + 86_400_000);
  await openAs(page, 'admin', '/billing/tariffs');
  await button(page, 'Add tariff').click();

  const file = page.getByLabel('Tariff file (TOML)');
  const proposed = (await file.inputValue())
    .replace(/^name = .*\npool = .*/, 'name = "at-once"\npool = "hosted-t4"')
    .replaceAll(/= $/gm, '= 1');
  await fillDialog(page, 'Save', { 'Tariff file (TOML)': proposed });
  try {
    await expect(page.getByRole('row', { name: /at-once/ })).toContainText('Current');
  } finally {
    await call('DELETE', '/v1/tariffs/at-once');
  }
});

test('an invitation without enterprise codes gets one', async ({ page }) => {
  await openAs(page, 'admin', '/admin/members');
  await button(page, 'Invite a region').click();
  const dialog = page.getByRole('dialog');
  await dialog.getByLabel('Region', { exact: true }).fill('codeless');
  await dialog.locator('.ant-btn-primary').click();
  await expect(dialog).toContainText('causeway setup --join');

  const { items } = await call('GET', '/v1/members/invitations');
  const { id, enterprises } = items.find(({ region }) => region === 'codeless');
  await call('DELETE', `/v1/members/invitations/${id}`);
  expect(enterprises).toHaveLength(1);
});

test('a secret reaches a run without the line break that was typed after it', async ({ page }) => {
  await openAs(page, 'admin', '/tasks/secrets?project=browser');
  await button(page, 'Add secret').click();
  await fillDialog(page, 'Add secret', { Name: 'TYPED', Value: 'abc\n' });

  const id = await submit('counts', 'echo "${#TYPED} bytes"', { secrets: ['TYPED'] }, 'browser');
  cli(['task', 'status', id, '--wait']);
  await call('DELETE', '/v1/secrets/TYPED', undefined, HOME, 'browser');
  expect(cli(['task', 'logs', id])).toContain('3 bytes');
});
