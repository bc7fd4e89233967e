// Prints the median time from opening a list's address in Chromium until its result is shown.
// Usage: node scripts/time-lists.js LOGIN_LINK, with the link that `bench lists COUNT KEEP_SECONDS` prints.
import { performance } from 'node:perf_hooks';
import process from 'node:process';
import { chromium } from '@playwright/test';
import config from '../playwright.config.js';

const LISTS = [
  '/tasks',
  '/tasks?project=speech',
  '/tasks?q=forecast-12',
  '/tasks?q=nothing',
  '/resources/identifiers',
  '/resources/identifiers?class=IC',
  '/resources/identifiers?q=fp16_pflops >= 5000',
  '/billing/receipts',
];
const REPEATS = 5;

const link = new URL(process.argv[2]);
const browser = await chromium.launch(config.use.launchOptions);
const page = await browser.newPage({ baseURL: link.origin, viewport: config.use.viewport });
await page.goto(link.href);
await page.waitForURL('/');
for (const list of LISTS) {
  const times = [];
  for (let repeat = 0; repeat < REPEATS; repeat += 1) {
    await page.goto('about:blank');
    const start = performance.now();
    await page.goto(list, { waitUntil: 'commit' });
    await page.waitForFunction(() => globalThis.document.querySelector('tbody tr, .notice'));
    times.push(Math.round(performance.now() - start));
  }
  times.sort((a, b) => a - b);
  const shown =
    (await page.locator('.notice strong').allTextContents())[0] ?? `${await page.locator('tbody tr').count()} rows`;
  console.log(`${times[REPEATS >> 1]} ms (${times[0]} to ${times.at(-1)})\t${list}\t${shown}`);
}
await browser.close();
