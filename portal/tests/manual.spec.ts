import { expect, expectAccessible, MARKUP, test } from './fixtures';

const heading = (page, name) => page.getByRole('article').getByRole('heading', { name, exact: true });

test('the manual needs no login, follows links to headings, and shows HTML as text', async ({ page }) => {
  await page.goto('/');
  await page.getByRole('link', { name: 'Manual' }).click();
  await page.locator('article a[href="/manual/docs/reference/routes"]').click();
  await page.getByRole('link', { name: 'permission', exact: true }).first().click();
  await expect(heading(page, 'Roles')).toBeInViewport();
  await expectAccessible(page);

  await page.route('**/manual/docs/operate/monitoring.md', (route) =>
    route.fulfill({ body: `<!-- hidden -->\n\n${MARKUP} [run](javascript:throw%201)` }),
  );
  await page.goto('/manual/docs/operate/monitoring');
  await expect(page.getByRole('article')).toHaveText(`${MARKUP} run`);
  await expect(page.getByRole('article').getByRole('link')).toHaveCount(0);
});

test("an earlier release's link, the search and the sidebar lead to their sections, also in Chinese", async ({
  page,
}) => {
  await page.goto('/manual/docs/reasons/oom');
  await expect(page).toHaveURL('/manual/docs/reference/reasons#oom');
  await expect(heading(page, 'oom')).toBeInViewport();

  await page.getByRole('searchbox').fill('no_quorum');
  await page.locator('.manual-hits a').first().click();
  await expect(heading(page, 'no_quorum')).toBeInViewport();

  await page.getByRole('button', { name: '中文' }).click();
  const contents = page.getByRole('navigation', { name: '目录' });
  await contents.locator('summary').first().click();
  await contents.getByRole('link', { name: '用户快速入门' }).click();
  await expect(page.getByRole('article')).toHaveAttribute('lang', 'zh-CN');

  await page.getByRole('searchbox').fill('快速入门');
  await expect(page.locator('.manual-hits a[href*="/quickstart.zh"]').first()).toBeVisible();
  await expectAccessible(page);
});
