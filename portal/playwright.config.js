import { execFileSync } from 'node:child_process';
import process from 'node:process';
import { defineConfig } from '@playwright/test';

// The headless shell renders the same pages with about a third less CPU time.
const SEARCH = 'command -v chromium-headless-shell || command -v chromium || command -v chromium-browser';
const find = () => execFileSync('sh', ['-c', SEARCH], { encoding: 'utf8' }).trim();

export default defineConfig({
  testDir: 'tests',
  globalSetup: './tests/ring.ts',
  // The tests share one ring, and some change its policy.
  workers: 1,
  forbidOnly: true,
  timeout: 180_000,
  expect: { timeout: 30_000 },
  reporter: 'list',
  use: {
    launchOptions: { executablePath: process.env.CHROMIUM ?? find(), args: ['--disable-gpu', '--disable-quic'] },
    viewport: { width: 1440, height: 900 },
    locale: 'en-US',
    contextOptions: { reducedMotion: 'reduce' },
    actionTimeout: 30_000,
    screenshot: 'only-on-failure',
  },
});
