import { execFileSync } from 'node:child_process';
import { expect, expectAccessible, fillDialog, MARKUP, openAs, test } from './fixtures';
import { call, node } from './ring';

const plan = (origin) =>
  call('POST', '/v1/plans', { name: 'guest', command: ['true'], placement: { regions: ['beijing'] } }, origin);

test('a policy is previewed, applies without a restart, and is reset', async ({ page }) => {
  expect((await plan('dalian')).offers).toHaveLength(1);
  await openAs(page, 'operator', '/admin/scheduling');
  await page.locator('[id="weights.carbon"]').fill('1000');
  await page.locator('#refuse_regions').pressSequentially('dalian,');
  await page.getByRole('heading', { level: 1 }).click();
  await expect(page.getByRole('region', { name: 'Preview' })).toContainText(/recent tasks would/);
  await expectAccessible(page);
  await page.getByRole('button', { name: 'Apply' }).click();
  await page.getByRole('dialog').getByRole('button', { name: 'Apply' }).click();
  await expect(page.getByText('Last changed by test-operator')).toBeVisible();
  expect((await call('GET', '/v1/scheduling-policy')).policy.weights.carbon).toBe(1000);
  expect(JSON.stringify(await plan('dalian'))).toContain('policy_refused');

  await page.getByRole('button', { name: 'Reset to the configuration file' }).click();
  await page.getByRole('dialog').getByRole('button', { name: 'Reset' }).click();
  await expect.poll(async () => (await call('GET', '/v1/scheduling-policy')).overridden).toEqual([]);
});

test('an identifier is revised by form, and its history shows the difference', async ({ page }) => {
  const { fields } = await call('POST', '/v1/identifiers:decode', {
    cpi: (await call('GET', '/v1/identifiers')).items.find((one) => one.owner_region === 'beijing').cpi,
  });
  const { cpi } = await call('POST', '/v1/identifiers:encode', { ...fields, zone: 'Z09', servers: 2, extensions: [] });
  const { key } = await call('POST', '/v1/identifiers', { cpi });
  await openAs(page, 'operator', `/resources/identifiers/${key}`);
  await page.getByRole('button', { name: 'Revise' }).click();
  await page.getByRole('textbox', { name: 'Servers' }).fill('5');
  await page.getByRole('button', { name: 'Preview' }).click();
  await page.getByRole('button', { name: 'Save' }).click();
  await expect(page.locator('.cpi-change')).toHaveText(['Servers 2 → 5']);
});

test("the node's machine is taken out of service and put back", async ({ page }) => {
  await openAs(page, 'operator', '/admin/hosts');
  await page.getByRole('button', { name: 'Take out of service' }).click();
  await fillDialog(page, 'Take out of service', { Reason: MARKUP });
  await expect(page.getByRole('row', { name: MARKUP })).toContainText('Taken out');
  await page.getByRole('button', { name: 'Put back in service' }).click();
  await fillDialog(page, 'Put back in service');
  await expect(page.getByText('Everything is in service')).toBeVisible();
});

test("the generated client matches the node's OpenAPI document", () => {
  const env = { ...process.env, CAUSEWAY_ADDR: node().url };
  expect(() => execFileSync(process.execPath, ['scripts/schema.js', '--check'], { env })).not.toThrow();
});

test("an operator follows the topology to its paths, tests one, and reads another region's remedy", async ({
  page,
}) => {
  await openAs(page, 'operator', '/');
  await page.getByRole('region', { name: 'Federation' }).getByRole('link', { name: 'Network' }).click();
  const row = page.getByRole('row', { name: /^dalian/ });
  await expect(row).toContainText(/(QUIC|TCP).*dialled by/);
  await row.getByRole('button', { name: 'Test' }).click();
  const dialog = page.getByRole('dialog');
  await dialog.getByRole('button', { name: 'Test' }).click();
  await expect(dialog).toContainText(/Works.*Carries control.*B\/s/);
  await expectAccessible(page);

  const json = await call('GET', '/v1/paths?members=true');
  const [peer] = json.items.find(({ region }) => region === 'dalian').peers;
  Object.assign(peer, { control: { transport: 'relay', direction: 'outbound', relay: 'jinhua' }, remedy: MARKUP });
  await page.route('**/v1/paths?members=true', (route) => route.fulfill({ json }));
  await page.goto('/admin/members?tab=network&from=dalian');
  await expect(page.getByRole('row', { name: /Relay jinhua/ })).toContainText(MARKUP);
  await expect(page.getByRole('button', { name: 'Test' })).toHaveCount(0);
});

test('an operator is led to a standby that is unreachable', async ({ page }) => {
  await openAs(page, 'operator', '/admin/maintenance');
  const panel = page.getByRole('region', { name: 'Standby node' });
  await expect(panel).toContainText('This region has no standby');
  const peer = { address: '10.0.0.2:7483', url: 'https://10.0.0.2:7480', version: '0.3.0', silent_ms: 90_000 };
  const json = { ...(await call('GET', '/v1/standby')), state: 'unreachable', peer };
  await page.route('**/v1/standby', (route) => route.fulfill({ json }));
  await page.goto('/');
  await page.getByRole('link', { name: 'A standby that is not in sync' }).click();
  await expect(panel).toContainText(/Unreachable.*lacks the latest writes.*10\.0\.0\.2:7483.*1 min 30 s/);
});

test('an operator is led to an elastic pool that gets no machines, and changes its limits', async ({ page }) => {
  const machines = [{ name: 'burst-1', machine: 'm', state: 'booting', requested_at: new Date(), notes: [] }];
  const limits = { min: 0, max: 4, idle_s: 600 };
  const failure = { failures: 2, last_error: MARKUP };
  const pool = { pool: 'burst', source_pool: 'cloud', source_class: 'small', machines, ...limits, ...failure };
  await page.route('**/v1/elastic-pools', (route) => route.fulfill({ json: { items: [pool] } }));
  await page.route('**/v1/pools/burst/elastic', (route) => route.fulfill({ json: pool }));
  await openAs(page, 'operator', '/');
  await page.getByRole('link', { name: 'Elastic pools that get no machines' }).click();
  const panel = page.getByRole('region', { name: 'Elastic pools' });
  await panel.getByRole('button', { name: 'Expand row' }).click();
  await expect(panel).toContainText(MARKUP);
  await expect(panel.getByRole('row', { name: 'burst-1 Booting' }).last()).toBeVisible();
  await panel.getByRole('button', { name: 'Edit' }).click();
  const sent = page.waitForRequest('**/v1/pools/burst/elastic');
  await fillDialog(page, 'Save', { 'Most machines': '8' });
  expect((await sent).postDataJSON()).toEqual({ ...limits, max: 8 });
});

test("an administrator votes against one of another region's proposals, and for another", async ({ page }) => {
  const approvalsAt = async (region) => (await call('GET', '/v1/policy', undefined, region)).admission_approvals;
  const proposeOneApproval = (region) => call('PATCH', '/v1/policy', { admission_approvals: 1 }, region);

  // In the demo ring one vote decides. Require two, so that dalian's proposals stay open.
  expect(await approvalsAt('beijing')).toBe(1);
  await call('PATCH', '/v1/policy', { admission_approvals: 2 });

  try {
    await expect.poll(async () => (await call('GET', '/v1/governance', undefined, 'dalian')).is_enforced).toBe(true);
    await expect.poll(() => approvalsAt('dalian')).toBe(2);
    const rules = { notice_period_s: 86_400, reason: MARKUP };
    const { proposal } = await call('PATCH', '/v1/governance/rules', rules, 'dalian');

    await openAs(page, 'admin', '/admin/members?tab=votes');
    const row = page.getByRole('row').filter({ hasText: "Change the federation's policy" });
    await expect(row).toContainText(MARKUP);
    await expect(row).toContainText(/1 \/ 2.*For: dalian/);
    await expectAccessible(page);

    await row.getByRole('button', { name: 'Vote against it' }).click();
    await expect(row).toContainText('Against: beijing');

    // A vote against by its only supporter withdraws a proposal.
    await call('POST', `/v1/proposals/${proposal.id}/vote`, { vote: 'against' }, 'dalian');
    await expect(row).toHaveCount(0);

    await proposeOneApproval('dalian');
    await row.getByRole('button', { name: 'Vote for it' }).click();

    await fillDialog(page, 'Vote for it');
    await expect(page.getByText('Nothing waits for a vote')).toBeVisible();
    await expect.poll(() => approvalsAt('beijing')).toBe(1);
  } finally {
    if ((await approvalsAt('beijing')) !== 1) {
      await proposeOneApproval('dalian');
      await proposeOneApproval('beijing');
    }
  }
});
