import { expect, expectAccessible, loaded, openAs, submit, test } from './fixtures';
import { call, cli, node, PASSWORD, SINGLE_SIGN_ON } from './ring';

test('a password signs in to the page that was asked for, and signing out ends the session', async ({
  page,
  expectedErrors,
}) => {
  expectedErrors.push(/401.*\/v1\/sessions$/);
  await page.goto('/resources/identifiers?class=IC');
  await expectAccessible(page);
  await page.getByLabel('User name').fill('test-viewer');
  await page.getByLabel('Password').fill('not the password');
  await page.keyboard.press('Enter');
  await expect(page.getByText('The user name or the password is wrong.')).toBeVisible();

  await page.getByLabel('Password').fill(PASSWORD);
  await page.keyboard.press('Enter');
  await expect(page.getByRole('heading', { name: 'Identifiers' })).toBeVisible();
  await expect(page).toHaveURL(/class=IC$/);
  await loaded(page);

  await page.getByRole('button', { name: 'Sign out' }).click();
  await expect(page.getByRole('heading', { name: 'Sign in to Causeway' })).toBeVisible();
  expect((await page.request.get('/v1/whoami')).status()).toBe(401);
});

test('single sign-on returns to the page that was asked for, with the roles of the groups', async ({
  page,
  context,
  expectedErrors,
}) => {
  await call('POST', '/v1/groups', { name: 'research' }, SINGLE_SIGN_ON);
  await call('POST', '/v1/grants', { role: 'viewer', group: 'research' }, SINGLE_SIGN_ON);
  // The provider's own pages load a font from the internet, and have no icon.
  await context.route(/^https:/, (route) => route.fulfill({ contentType: 'text/css', body: '' }));
  expectedErrors.push(/favicon/, /40[13].*\/v1\/sso\/callback/);
  const base = node(SINGLE_SIGN_ON).url.replace('127.0.0.1', 'localhost');
  const begin = async () => {
    await page.goto(`${base}/resources/identifiers?class=IC`);
    await page.getByRole('link', { name: 'Continue with single sign-on' }).click();
  };

  await begin();
  await page.getByRole('link', { name: '[ Cancel ]' }).click();
  await expect(page.getByText('End-User aborted interaction')).toBeVisible();

  await begin();
  await page.locator('[name=login]').fill('u1');
  await page.locator('[name=password]').fill('any');
  await page.getByRole('button', { name: 'Sign-in' }).click();
  await page.getByRole('button', { name: 'Continue' }).click();
  await expect(page.getByRole('heading', { name: 'Identifiers' })).toBeVisible();
  await expect(page).toHaveURL(`${base}/resources/identifiers?class=IC`);
  await loaded(page);
  const identity = await page.evaluate(async () => (await fetch('/v1/whoami')).json());
  expect(identity).toMatchObject({ principal: `li.wei@${SINGLE_SIGN_ON}`, groups: ['research'] });

  await page.getByRole('button', { name: 'Sign out' }).click();
  await expect(page.getByRole('heading', { name: 'Sign in to Causeway' })).toBeVisible();
});

test("the ring's link signs in once, and the first load is at most 600 kB from this node alone", async ({
  page,
  context,
  baseURL,
  expectedErrors,
}) => {
  const responses = [];
  page.on('requestfinished', (request) => responses.push(request));
  await page.goto(process.env.CAUSEWAY_LINK);
  await expect(page.getByRole('heading', { name: 'Overview' })).toBeVisible();
  await loaded(page);
  await expect(page).toHaveURL('/');
  expect(responses.filter((request) => !request.url().startsWith(baseURL))).toEqual([]);
  const sizes = await Promise.all(responses.map((request) => request.sizes()));
  const total = sizes.reduce((sum, size) => sum + size.responseBodySize, 0);
  console.log(`first load: ${Math.round(total / 1000)} kB`);
  expect(total).toBeLessThanOrEqual(600_000);

  expectedErrors.push(/401.*sessions:redeem/);
  await page.goto('about:blank');
  await context.clearCookies();
  await page.goto(process.env.CAUSEWAY_LINK);
  await expect(page.getByText('This login link has expired or was already used.')).toBeVisible();
});

test('a viewer gets no controls, and the node refuses what the page does not offer', async ({ page }) => {
  const id = await submit('watched', 'sleep 600');
  await openAs(page, 'viewer', `/tasks/${id}`);
  await expect(page.getByRole('heading', { name: 'watched' })).toBeVisible();
  await expect(page.getByRole('button', { name: /Cancel|Rerun/ })).toHaveCount(0);
  const menu = page.getByRole('navigation', { name: 'Main menu' });
  await expect(menu.getByRole('link', { name: /Supply|Billing|Cost|Administration/ })).toHaveCount(0);
  // A page that the menu leaves out still opens for a user who may read it.
  await page.goto('/billing/bookings');
  await expect(page.getByRole('heading', { name: 'Bookings', exact: true })).toBeVisible();
  for (const path of ['/tasks/new', '/admin/scheduling', '/billing/invoices']) {
    await page.goto(path);
    await expect(page.getByText('You do not have permission')).toBeVisible();
  }
  await expectAccessible(page);

  const { csrf_token } = await (await page.request.get('/v1/whoami')).json();
  const refused = await page.request.post(`/v1/tasks/${id}/cancel`, {
    headers: { 'X-CSRF-Token': csrf_token },
    data: {},
  });
  expect(refused.status()).toBe(403);
  cli(['task', 'cancel', id, '--yes']);
});

test('a lost connection is shown, and the page catches up by itself', async ({ page, context, expectedErrors }) => {
  expectedErrors.push(/ERR_INTERNET_DISCONNECTED|ERR_NETWORK_CHANGED/);
  await openAs(page, 'viewer', '/tasks');
  await loaded(page);
  await context.setOffline(true);
  await expect(page.getByText('The connection to the node was lost.')).toBeVisible({ timeout: 60_000 });
  await submit('while-offline', 'true');
  await context.setOffline(false);
  await expect(page.getByRole('link', { name: 'while-offline' })).toBeVisible();
  await expect(page.getByText('The connection to the node was lost.')).toBeHidden();

  expectedErrors.push(/dynamically imported module|preload CSS/);
  await context.setOffline(true);
  await expect(page.getByText('The connection to the node was lost.')).toBeVisible({ timeout: 60_000 });
  await page.getByRole('link', { name: 'Prices', exact: true }).click();
  await expect(page.getByText('This page could not be shown')).toBeVisible();
  await context.setOffline(false);
  await expect(page.getByRole('heading', { name: 'Prices' })).toBeVisible();
});
