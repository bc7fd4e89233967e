// What a page reports after a change is what the node responded.
import { expect, expectAccessible, fillDialog, openAs, test } from './fixtures';
import { call, cli } from './ring';

const button = (within, name) => within.getByRole('button', { name, exact: true });

const PARTNER_FORM = {
  'en-US': { add: 'Add a partner', confirm: 'Add' },
  'zh-CN': { add: '添加合作伙伴', confirm: '添加' },
};

for (const [locale, words] of Object.entries(PARTNER_FORM)) {
  test.describe(() => {
    test.use({ locale });

    test(`the refusal of a contact without mail or phone is shown in ${locale}`, async ({ page, expectedErrors }) => {
      expectedErrors.push(/422.*\/v1\/partners/);
      await openAs(page, 'admin', '/supply/partners');
      await button(page, words.add).click();

      const dialog = page.getByRole('dialog');
      const fields = { name: 'silent', legal_name: 'Silent Ltd', enterprise: 'PSILENT01', contacts_0_name: 'Li' };
      for (const [name, value] of Object.entries(fields))
        await dialog.locator(`input[id$="_${name}"]`).first().fill(value);
      await button(dialog, words.confirm).click();

      await expect(dialog.locator('.ant-alert-error')).toContainText(/mail.*phone|phone.*mail/);
      await expect(dialog.locator('.ant-alert-error')).toBeInViewport();
      await expectAccessible(page);
    });
  });
}

test('a deactivated pool is not reported to be back in service', async ({ page }) => {
  const classes = [{ servers: '1', cores: '4', memory: '8G', storage: '100G' }];
  await call('POST', '/v1/pool-form', { pool: 'asleep', backend: 'fake', classes });
  await call('POST', '/v1/pool-definitions/asleep/deactivate', {});

  try {
    await openAs(page, 'admin', '/admin/maintenance');
    await button(page.getByRole('row', { name: /^asleep/ }), 'Put back in service').click();
    await expect(page.getByText('asleep stays closed, because it is deactivated.')).toBeVisible();
    await expect(page.locator('.ant-message-success')).toHaveCount(0);
  } finally {
    await call('POST', '/v1/pool-definitions/asleep/retire', {});
  }
});

test('a success names the object and the state that the node returned', async ({ page }) => {
  cli(['user', 'create', 'leaver']);
  await openAs(page, 'admin', '/admin/users/leaver');
  await button(page, 'Disable').click();
  await fillDialog(page, 'Disable');
  await expect(page.getByText('leaver: Disabled')).toBeVisible();
});

// The other tests share the ring's dictionary and policy, so these two responses are made up.
test('a release that is partly a proposal reports the part that applies', async ({ page }) => {
  const json = { release: 9, applied_release: 8, proposal: 'a'.repeat(64), applied: [], proposed: [], warnings: [] };
  await page.route('**/v1/dictionary/releases', (route) => route.fulfill({ status: 202, json }));
  await openAs(page, 'admin', '/resources/dictionary?tab=releases');
  await button(page, 'Publish a release').click();

  const dialog = page.getByRole('dialog');
  await dialog
    .locator('input[type=file]')
    .setInputFiles({ name: 'r.json', mimeType: 'application/json', buffer: Buffer.from('{}') });
  await button(dialog, 'Publish a release').click();
  await expect(dialog).toContainText('Its new entries are published as release 8');
  await expect(dialog).not.toContainText('the dictionary stays as it is');
});

test('a rejected proposal does not look open', async ({ page }) => {
  const votes = { have: 1, need: 2, in_favour: ['dalian'], against: ['jinhua', 'guangzhou'], can_vote: true };
  const times = { opened_at: new Date(), expires_at: new Date(Date.now() + 14 * 86_400_000) };
  const subject = { id: 'b'.repeat(64), kind: 'suspension', region: 'dalian', proposer: 'dalian', changes: [] };
  const items = [{ ...subject, ...votes, ...times, state: 'rejected' }];
  await page.route('**/v1/proposals?*', (route) => route.fulfill({ json: { items } }));

  await openAs(page, 'admin', '/admin/members?tab=votes');
  const row = page.getByRole('row', { name: /Rejected/ });
  await expect(row).toContainText('Against: jinhua');
  await expect(row).not.toContainText('in 14 days');
  await expect(row.getByRole('button')).toHaveCount(0);
  await expect(page.locator('.tab-links a', { hasText: 'Votes' })).toHaveText('Votes');

  await page.locator('.tab-links').getByRole('link').first().click();
  await page.getByRole('link', { name: 'dalian', exact: true }).click();
  await expect(page.getByRole('heading', { level: 1 })).toHaveText('dalian');
  await expect(page.getByText('Open proposals')).toHaveCount(0);
});
