import { readFileSync } from 'node:fs';
import { decimal, round, rounded } from '../src/features/billing/currency';
import { expect, expectAccessible, fillDialog, MARKUP, openAs, test } from './fixtures';
import { call, cli, HOME } from './ring';

const charged = async (side) =>
  (await call('GET', `/v1/receipts?side=${side}&state=confirmed&limit=1000`)).items.find(
    (one) => one.amount_micro > 1 && one.buyer !== one.provider,
  );

test("amounts are rounded half away from zero to the currency's minor unit", () => {
  const cases = [
    [1_133_646_382, 'CNY'],
    [-5000, 'CNY'],
    [-4999, 'CNY'],
    [999_500_000, 'JPY'],
    [1_234_500, 'KWD'],
  ];
  expect(cases.map(([micro, currency]) => rounded(micro, currency))).toEqual([
    '1,133.65 CNY',
    '-0.01 CNY',
    '0.00 CNY',
    '1,000 JPY',
    '1.235 KWD',
  ]);
});

test('an invoice has the same items and total in the list, on its page, in print and in the CLI', async ({ page }) => {
  const { number } = (await call('GET', '/v1/invoices')).items.find((one) => one.provider === 'jinhua');
  const { detail, currency, total_micro } = await call('GET', `/v1/invoices/${number}`);
  const total = decimal(round(total_micro, currency));
  expect(cli(['invoice', 'show', number])).toMatch(new RegExp(`^Total:? +${total}$`, 'm'));
  await openAs(page, 'finance', '/billing/invoices');
  await expect(page.getByRole('row', { name: number })).toContainText(`${total} ${currency}`);
  await page.getByRole('link', { name: number }).click();
  await expect(page.locator('.sums-total dd')).toHaveText(`${total} ${currency}`);
  const [item] = detail.items;
  await expect(page.getByRole('row', { name: item.chip_name ?? item.pool }).first()).toContainText(
    decimal(item.unit_price_micro),
  );
  await expectAccessible(page);

  const popup = page.waitForEvent('popup');
  await page.getByRole('link', { name: 'Print', exact: true }).click();
  await expect((await popup).locator('#total')).toHaveText(`${total} ${currency}`);
});

test("the export of charges equals the CLI's, and keeps negative amounts as numbers", async ({ page }) => {
  const { number, period, provider } = (await call('GET', '/v1/invoices')).items.find(
    (one) => one.provider === 'jinhua',
  );
  const exported = async () => {
    await page.getByRole('button', { name: 'Export charges' }).click();
    const download = page.waitForEvent('download');
    await fillDialog(page, 'Export CSV');
    return readFileSync(await (await download).path(), 'utf8');
  };
  await openAs(page, 'finance', `/billing/invoices/${number}`);
  const expected = cli(['invoice', 'export', period, '--partner', provider]);
  expect(await exported()).toBe(`\ufeff${expected.replaceAll('\n', '\r\n')}`);

  const [charge] = (await call('GET', `/v1/charges?period=${period}`)).items;
  const items = [{ ...charge, amount_micro: -1_500_000, task_name: '-1+1' }];
  await page.route('**/v1/charges?*', (route) => route.fulfill({ json: { items } }));
  expect(await exported()).toMatch(/,-1\.500000,.*,'-1\+1,/);
});

test('a remainder that is too small to pay is carried forward, in units of the currency', async ({ page }) => {
  const [balance] = (await call('GET', '/v1/partner-balances')).items;
  const items = ['CNY', 'JPY'].map((currency) => ({
    ...balance,
    currency,
    sold_micro: 500_000,
    bought_micro: 0,
    received_micro: 0,
    paid_micro: 0,
    net_micro: 500_000,
    due_micro: 500_000,
    overdue_micro: 0,
  }));
  await page.route('**/v1/partner-balances?*', (route) => route.fulfill({ json: { items } }));
  await openAs(page, 'finance', '/billing/payments?tab=balances');
  await expect(page.locator('tbody .status')).toHaveText(['Receivable', 'Settled']);
  await expect(page.getByText('0.500000 JPY carried forward')).toBeVisible();
});

test('a buyer disputes a receipt, and withdraws the request', async ({ page }) => {
  await openAs(page, 'finance', `/billing/receipts/${(await charged('buyer')).id}`);
  await page.getByRole('button', { name: 'Dispute' }).click();
  await fillDialog(page, 'Dispute', { Reason: MARKUP });
  const row = page.getByRole('row', { name: MARKUP });
  await expect(row).toContainText('Requested');
  await expect(row.getByRole('button')).toHaveText(['Withdraw']);
  await row.getByRole('button').click();
  await fillDialog(page, 'Withdraw');
  await expect(row).toContainText('Withdrawn');
});

test('a provider finds a request on its home page, rejects it, and approves a part of the next', async ({ page }) => {
  const { id, buyer, currency } = await charged('provider');
  const dispute = async (note) => {
    await call('POST', `/v1/receipts/${id}/dispute`, { note }, buyer);
    await expect
      .poll(async () => (await call('GET', '/v1/credit-notes?state=requested')).items.map((one) => one.note))
      .toContain(note);
  };
  await dispute('slow chips');
  await openAs(page, 'finance', '/');
  await page.getByRole('link', { name: 'Credit notes to decide' }).click();
  await page.getByRole('row', { name: 'slow chips' }).getByRole('button', { name: 'Reject' }).click();
  await fillDialog(page, 'Reject', { 'Reply to the buyer': 'no fault' });
  await expect
    .poll(async () => (await call('GET', '/v1/credit-notes?state=rejected', undefined, buyer)).items)
    .toHaveLength(1);

  await dispute('one chip');
  await page.goto('/billing/credit-notes');
  const row = page.getByRole('row', { name: 'one chip' });
  await row.getByRole('button', { name: 'Approve' }).click();
  await fillDialog(page, 'Approve', { 'Reduction, before tax': '0.000001' });
  await expect(row).toContainText(`Issued0.000001 ${currency}`);
});

test("a project's page has its members, quota, budget and balance", async ({ page }) => {
  await call('POST', '/v1/projects', { name: 'funded' });
  await openAs(page, 'admin', '/admin/projects');
  await page.getByRole('link', { name: 'funded' }).click();
  const act = async (opener, button, fields) => {
    await page.getByRole('button', { name: opener }).first().click();
    await fillDialog(page, button, fields);
  };
  await act('Set quota', 'Save', { Chips: '8' });
  await act('Add budget', 'Add budget', { Limit: '5000', Currency: 'CNY' });
  await act('Top up', 'Top up', { Currency: 'CNY', Amount: '1,200.50', Reference: 'grant-1' });
  await act('Set credit limit', 'Save', { Currency: 'CNY', 'Credit limit': '100' });
  await page.getByRole('button', { name: 'Add member' }).click();
  await page.getByRole('radio', { name: /^Viewer/ }).check();
  await fillDialog(page, 'Add member', { Name: 'test-finance' });
  const shown = {
    Quota: '0 / 8',
    Members: 'test-finance',
    Budgets: '5,000.00 CNY',
    'Prepaid balances': '1,300.50 CNY',
  };
  for (const [name, text] of Object.entries(shown))
    await expect(page.getByRole('region', { name, exact: true })).toContainText(text);
  await expectAccessible(page);
});

test('a voucher is granted, summed by issuer and revoked', async ({ page }) => {
  await openAs(page, 'finance', '/billing/prepaid?tab=vouchers');
  await page.getByRole('button', { name: 'Grant a voucher' }).click();
  await page.getByLabel('Holder').fill('dalian');
  await page.getByLabel('Holder').press('Enter');
  const lastDay = `${new Date().getFullYear() + 1}-06-30`;
  await fillDialog(page, 'Grant a voucher', {
    Number: 'LF-1',
    Issuer: MARKUP,
    'Last day': lastDay,
    Amount: '500',
    Currency: 'EUR',
  });
  await expect(page.getByRole('region', { name: 'Use by issuer' })).toContainText(`${MARKUP}${HOME}1500.00 EUR`);
  await page.getByRole('row', { name: 'LF-1' }).getByRole('button', { name: 'Revoke' }).click();
  await fillDialog(page, 'Revoke');
  await expect(page.getByRole('row', { name: 'LF-1' })).toContainText('Revoked');
});

test("finance sets a partner's margin and records an advance", async ({ page }) => {
  const [{ name }] = (await call('GET', '/v1/partners')).items;
  await openAs(page, 'finance', `/supply/partners/${name}`);
  await page.getByRole('button', { name: 'Set margin' }).click();
  await fillDialog(page, 'Save', { Margin: '12.5' });
  await expect(page.getByRole('region', { name: "The sponsor's margin" })).toContainText('12.5%');
  await page.getByRole('button', { name: 'Record payout' }).click();
  await page.getByLabel('It is an advance').check();
  await fillDialog(page, 'Record payout', { Amount: '850', Currency: 'CNY', 'Bank reference': 'TX-2051' });
  await expect(page.getByRole('row', { name: 'TX-2051' })).toContainText('850.00 CNY');
  await expect(page.getByRole('region', { name: 'Account' })).toContainText('850.00 CNY');
});

test("the price list has the node's prices of each server class, and leaves out a pool without one", async ({
  page,
}) => {
  const { items: pools } = await call('GET', '/v1/pools');
  const pool = pools.find((one) => one.classes[0]?.chip_model && one.cpu_core_hour_micro > 0);
  const [first] = pool.classes;
  expect(pool.unit_hour_micro[first.name]).toBe(pool.chip_hour_micro);
  expect(pool.default_hour_micro[first.name]).toBeGreaterThan(pool.chip_hour_micro);

  const prices = { unit_hour_micro: { [first.name]: 77e6 }, default_hour_micro: { [first.name]: 78.2e6 } };
  const items = [
    { ...pool, classes: [first], ...prices },
    { ...pool, name: 'unpriced', unpriced: true, cordoned: true },
  ];
  await page.route('**/v1/pools?*', (route) => route.fulfill({ json: { items } }));
  await openAs(page, 'finance', '/resources');
  await expect(page.locator('tbody tr')).toHaveText([new RegExp(`77\\.00 ${pool.currency}`)]);
  await expect(page.getByText(`78.20 ${pool.currency} with cores and memory`, { exact: true })).toBeVisible();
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
