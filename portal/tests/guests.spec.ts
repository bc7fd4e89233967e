// An operator traces and bans a user of another region, and resolves single chips.
import { expect, fillDialog, MARKUP, openAs, test } from './fixtures';
import { call, HOME } from './ring';

const CHIP =
  'cpi:1:C91210231MA00CP027A-GI6450-G210200-B01.IC-CT-1010PF16-8P-800G-NVH800S80_1024.GP-INX8480P-112-2048G-30T-128/N0A1C2D3/GPU/NVH800S80/U5F0C8E1A9B3D4C7E8A1B2C3D4E5F6071~36GEFEP';

test('a guest is found by its task, banned and allowed again', async ({ page }) => {
  const task = { name: 'visit', command: ['true'], placement: { regions: [HOME] } };
  const { id } = await call('POST', '/v1/tasks', task, 'dalian');
  const runs = async () => (await call('GET', `/v1/guest-runs?task=${id}`)).items;
  await expect.poll(runs).toHaveLength(1);
  const [{ guest }] = await runs();

  await openAs(page, 'admin', `/admin/guests?ran=${id}`);
  await expect(page.getByRole('region', { name: 'Who ran what' }).first()).toContainText(guest);

  const row = page.getByRole('region', { name: 'Pseudonyms' }).first().getByRole('row').filter({ hasText: guest });
  await row.getByRole('button', { name: 'Ban' }).click();
  await fillDialog(page, 'Ban', { Reason: MARKUP });
  await expect(row).toContainText(MARKUP);
  expect((await call('GET', '/v1/pseudonyms?banned=true')).items).toMatchObject([{ guest }]);

  await row.getByRole('button', { name: 'Lift ban' }).click();
  await fillDialog(page, 'Lift ban');
  await expect(row).toContainText('Allowed');
});

test("a provider's pseudonym resolves to the user of this region", async ({ page }) => {
  const task = { name: 'away', command: ['true'], placement: { regions: ['dalian'] } };
  const { id } = await call('POST', '/v1/tasks', task, HOME, 'browser');
  const runs = async () => (await call('GET', `/v1/guest-runs?task=${id}`, undefined, 'dalian')).items;
  await expect.poll(runs).toHaveLength(1);

  await openAs(page, 'admin', '/admin/guests');
  await page.getByRole('button', { name: 'Resolve a pseudonym' }).click();
  const dialog = page.getByRole('dialog');
  await dialog.getByLabel('Pseudonym', { exact: true }).fill(` ${(await runs())[0].guest} `);
  await dialog.getByRole('button', { name: 'Resolve a pseudonym' }).click();
  await expect(dialog).toContainText('browser');
});

test("a chip's identifier leads to its server and health", async ({ page }) => {
  // The ring's chips are only declared, so it has no single ones.
  const chip = { region: 'dalian', pool: 'h800', server: 'gpu-07', device: '3', model: 'NVH800S80', health: 'healthy' };
  await page.route('**/v1/identifiers:resolve', (route) =>
    route.fulfill({ json: { identifier: {}, chip: { ...chip, cpi: route.request().postDataJSON().cpi } } }),
  );

  await openAs(page, 'viewer', `/resources/identifiers/decode?cpi=${encodeURIComponent(CHIP)}`);
  await page.getByRole('link', { name: 'Look it up' }).click();
  await expect(page.getByRole('main')).toContainText('gpu-07');
});
