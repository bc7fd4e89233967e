import { readFileSync } from 'node:fs';
import { expect, expectAccessible, openAs, test } from './fixtures';
import { call } from './ring';

test('an invoice shows the signed total, on its page and for printing', async ({ page }) => {
  const invoice = (await call('GET', '/v1/invoices')).items.find((one) => one.provider === 'jinhua');
  const total = String(invoice.total_micro / 1e6);
  await openAs(page, 'finance', '/billing/invoices');
  await page.locator(`a[href="/billing/invoices/${encodeURIComponent(invoice.number)}"]`).click();
  await expect(page.getByRole('link', { name: 'Print', exact: true })).toBeVisible();
  await expect(page.getByRole('main')).toContainText(total);
  await expectAccessible(page);

  const popup = page.waitForEvent('popup');
  await page.getByRole('link', { name: 'Print', exact: true }).click();
  await expect((await popup).locator('body')).toContainText(total);
});

test('an invoice that is too small to pay is carried forward, as in the balance', async ({ page }) => {
  const [invoice] = (await call('GET', '/v1/invoices')).items;
  const items = [9999, 10_000].map((micro) => ({
    ...invoice,
    number: `n${micro}`,
    state: 'open',
    outstanding_micro: micro,
  }));
  await page.route('**/v1/invoices?*', (route) => route.fulfill({ json: { items } }));
  await openAs(page, 'finance', '/billing/invoices');
  await expect(page.locator('tbody .status')).toHaveText(['Carried forward', 'Unpaid']);
});

test("the analysis exports the node's figures as CSV", async ({ page }) => {
  await openAs(page, 'finance', '/analysis?tab=spend&by=project&interval=month');
  const download = page.waitForEvent('download');
  await page.getByRole('button', { name: 'Export CSV' }).click();
  const lines = readFileSync(await (await download).path(), 'utf8').split('\r\n');
  expect(lines[0]).toBe('\ufeffperiod,project,amount,currency');
  const [row] = (await call('GET', '/v1/reports/cost?by=project&project=speech&interval=month')).items;
  expect(lines).toContain(`${row.period.name},speech,${row.amount_micro / 1e6},${row.currency}`);
});
