// Visits every page and tab that the menu leads to. With SCREENSHOTS=DIR it also saves a picture of each.
import { expect, expectAccessible, openAs, test, visit } from './fixtures';

const DESKTOP = { width: 1440, height: 900 };
const PHONE = { width: 390, height: 844 };

const ENGLISH_DESKTOP = { name: 'en-light', lang: 'en', colorScheme: 'light', viewport: DESKTOP };
const CHINESE_DESKTOP = { name: 'zh-dark', lang: 'zh-CN', colorScheme: 'dark', viewport: DESKTOP };
const CHINESE_PHONE = { name: 'zh-dark-phone', lang: 'zh-CN', colorScheme: 'dark', viewport: PHONE };

/** An address without the names and ids in it, so that one page of each kind is visited. */
function kind(address) {
  const path = address.split('?')[0];
  return path.replace(
    /^(\/tasks|\/resources\/pools|\/\w+\/\w+)\/(?!new$|storage$|secrets$|services$|volumes$|workspaces$|datasets$|decode$).+/,
    '$1/x',
  );
}

/** Runs in the page. Waits until React has no work left, and returns whether the content is there. */
async function isRendered() {
  // An idle callback may never come. The next attempt then asks for a new frame.
  const { didTimeout } = await new Promise<IdleDeadline>((resolve) =>
    requestAnimationFrame(() => requestIdleCallback(resolve, { timeout: 2000 })),
  );
  if (didTimeout) return false;

  return Boolean(document.querySelector('h1, .notice')?.checkVisibility()) && !document.querySelector('.loading');
}

/** Tracks the page's requests. Returns a function that waits until the page has rendered all of their responses. */
function trackRequests(page) {
  const pending = new Set();
  let started = 0;

  page.on('request', (request) => {
    // The event stream never ends.
    if (request.url().includes('/v1/watch')) return;
    pending.add(request);
    started += 1;
  });
  page.on('requestfinished', (request) => pending.delete(request));
  page.on('requestfailed', (request) => pending.delete(request));

  async function isSettled() {
    if (pending.size > 0) return false;

    // Rendering one response may start the next request.
    const startedBefore = started;
    return (await page.evaluate(isRendered)) && started === startedBefore;
  }

  return () => expect.poll(isSettled, { message: `${page.url()} finishes loading`, intervals: [50] }).toBe(true);
}

/** Opens each kind of page and each of its tabs once, calls `inspect` there, and returns the kinds. */
async function crawl(page, role, inspect) {
  const settled = trackRequests(page);
  await openAs(page, role, '/');

  const queue = new Map([['/', '/']]);
  // A button leads to the form, and the crawl follows only links.
  if (['admin', 'submitter'].includes(role)) queue.set('/tasks/new', '/tasks/new');

  for (const [name, address] of queue) {
    await visit(page, address);
    await settled();

    const tabs = page.locator('.tab-links a');
    for (let tab = 0; tab < Math.max(1, await tabs.count()); tab += 1) {
      if (tab > 0) {
        await tabs.nth(tab).dispatchEvent('click');
        await settled();
      }

      await inspect(`${name.slice(1).replaceAll('/', '-') || 'overview'}-${tab}`, settled);

      const links = await page
        .locator('a[href^="/"]:not([href^="/v1"], [href^="/manual"])')
        .evaluateAll((all) => all.map((a) => a.getAttribute('href')));
      for (const link of links) if (!queue.has(kind(link))) queue.set(kind(link), link);
    }
  }
  return [...queue.keys()];
}

/** Fails if the page shows an error or a refusal in place of data. */
async function expectNoErrorNotice(page) {
  const notices = page.locator('.notice:has(> .notice-icon:is(.tone-danger, .tone-warning))');
  expect.soft(await notices.allTextContents(), page.url()).toEqual([]);
}

async function expectNoOverflow(page) {
  const overflow = await page.evaluate(() => document.documentElement.scrollWidth - innerWidth);
  expect.soft(overflow, `${page.url()} fits the screen`).toBeLessThanOrEqual(0);
}

/** Changes the open page's width, theme and language. */
async function switchTo(page, { lang, colorScheme, viewport }) {
  await page.setViewportSize(viewport);
  await page.emulateMedia({ colorScheme });

  // The language comes last: it rebuilds the page, so that charts are laid out for the new width from the start.
  if ((await page.locator('html').getAttribute('lang')) !== lang)
    await page.locator('.topbar button[lang]').dispatchEvent('click');
}

test.describe(() => {
  // The other tests start in English and the light theme, so this one checks that the browser's settings are followed.
  test.use({ locale: 'zh-CN', colorScheme: 'dark', viewport: PHONE });

  test('every page loads, fits the screen and passes axe, in both languages and themes', async ({ page }) => {
    test.setTimeout(1_800_000);
    const screenshots = process.env.SCREENSHOTS;
    const variants = [CHINESE_PHONE, ...(screenshots ? [CHINESE_DESKTOP] : []), ENGLISH_DESKTOP];

    const visited = await crawl(page, 'admin', async (name, settled) => {
      for (const variant of variants) {
        await test.step(`${name} in ${variant.name}`, async () => {
          if (variant !== variants[0]) {
            await switchTo(page, variant);
            await settled();
          }

          const shown = await page.locator('html').evaluate(({ lang, style }) => [lang, style.colorScheme]);
          expect(shown).toEqual([variant.lang, variant.colorScheme]);

          await expectNoErrorNotice(page);
          await expectNoOverflow(page);
          await expectAccessible(page);
          if (screenshots)
            await page.screenshot({ path: `${screenshots}/${variant.name}/${name}.png`, fullPage: true });
        });
      }

      // The next page opens in the variant that this one ended in, which saves switching back.
      variants.reverse();
    });

    expect(visited).toEqual(
      expect.arrayContaining(['/tasks/x', '/supply/orders/x', '/billing/invoices/x', '/admin/audit']),
    );
  });
});

// A page's links and requests depend on the user's permissions, so each role needs its own crawl.
for (const role of ['viewer', 'submitter', 'finance', 'supplier']) {
  test(`no link leads a ${role} to a refusal`, async ({ page }) => {
    test.setTimeout(600_000);
    const visited = await crawl(page, role, () => expectNoErrorNotice(page));
    expect(visited.length).toBeGreaterThan(5);
  });
}
