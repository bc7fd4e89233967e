// Visits every page and tab that the menu leads to. With SCREENSHOTS=DIR it also saves a picture of each.
import { expect, expectAccessible, loaded, openAs, test } from './fixtures';

/** Follows an address as a link would, without loading the application again. */
async function visit(page, address) {
  await page.evaluate((to) => {
    history.pushState(null, '', to);
    dispatchEvent(new PopStateEvent('popstate'));
  }, address);
}

/** An address without the names and ids in it, so that one page of each kind is visited. */
function kind(address) {
  const path = address.split('?')[0];
  return path.replace(
    /^(\/tasks|\/resources\/pools|\/\w+\/\w+)\/(?!new$|storage$|services$|volumes$|workspaces$|datasets$|decode$).+/,
    '$1/x',
  );
}

async function crawl(page, role, inspect) {
  let pending = 0;
  const counted = (request) => !request.url().includes('/v1/watch');
  page.on('request', (request) => counted(request) && (pending += 1));
  for (const event of ['requestfinished', 'requestfailed'])
    page.on(event, (request) => counted(request) && (pending -= 1));
  const settled = async () => {
    await page.evaluate(() => new Promise((done) => setTimeout(() => requestAnimationFrame(done), 50)));
    await expect.poll(() => pending, { intervals: [25] }).toBe(0);
    await loaded(page);
  };

  await openAs(page, role, '/');
  const queue = new Map([['/', '/']]);
  for (const [name, address] of queue) {
    await visit(page, address);
    await settled();
    const tabs = page.locator('.tab-links a');
    for (let tab = 0; tab < Math.max(1, await tabs.count()); tab += 1) {
      if (tab > 0) {
        await tabs.nth(tab).dispatchEvent('click');
        await settled();
      }
      await expect
        .soft(page.locator('.notice-icon:is(.tone-danger, .tone-warning)'), page.url())
        .toHaveCount(0, { timeout: 1 });
      await inspect(`${name.slice(1).replaceAll('/', '-') || 'overview'}-${tab}`);
      const links = await page
        .locator('a[href^="/"]:not([href^="/v1"], [href^="/manual"])')
        .evaluateAll((all) => all.map((a) => a.getAttribute('href')));
      for (const link of links) if (!queue.has(kind(link))) queue.set(kind(link), link);
    }
  }
  return [...queue.keys()];
}

const LOOKS = {
  'en-light': { locale: 'en-US', colorScheme: 'light' },
  'zh-dark-phone': { locale: 'zh-CN', colorScheme: 'dark', viewport: { width: 390, height: 844 } },
  ...(process.env.SCREENSHOTS && { 'zh-dark': { locale: 'zh-CN', colorScheme: 'dark' } }),
};

for (const [look, options] of Object.entries(LOOKS)) {
  test.describe(look, () => {
    test.use(options);
    test('every page loads, fits the screen and passes axe', async ({ page }) => {
      test.setTimeout(900_000);
      const visited = await crawl(page, 'admin', async (name) => {
        await expectAccessible(page);
        expect
          .soft(await page.evaluate(() => document.documentElement.scrollWidth - innerWidth), page.url())
          .toBeLessThanOrEqual(0);
        if (process.env.SCREENSHOTS)
          await page.screenshot({ path: `${process.env.SCREENSHOTS}/${look}/${name}.png`, fullPage: true });
      });
      expect(visited).toEqual(
        expect.arrayContaining(['/tasks/x', '/supply/orders/x', '/billing/invoices/x', '/admin/audit']),
      );
      await expect(page.locator('html')).toHaveAttribute('lang', options.locale.replace('-US', ''));
    });
  });
}

for (const role of ['viewer', 'submitter', 'finance', 'supplier']) {
  test(`no link leads a ${role} to a refusal`, async ({ page }) => {
    test.setTimeout(600_000);
    expect((await crawl(page, role, () => undefined)).length).toBeGreaterThan(5);
  });
}
