import { expect, test } from './fixtures';

/** What people ask, and the pages under `docs/` that answer it. Written from the list of pages, before any tuning. */
const QUERIES: Record<string, string[]> = {
  // Submitters
  resume: ['jobs/checkpoints', 'jobs/restarts'],
  'out of memory': ['reference/reasons', 'jobs/restarts', 'jobs/environment'],
  hyperparameter: ['jobs/sweeps'],
  'why is my job pending': ['jobs/queues'],
  'pip install requirements': ['jobs/dependencies'],
  'use my own docker image': ['jobs/images'],
  'multi-node training': ['jobs/several-servers'],
  'download results': ['data/files'],
  'hugging face token': ['data/secrets', 'data/datasets'],
  'jupyter notebook': ['workspaces/workspaces'],
  'how much did I spend': ['jobs/costs'],
  'cancel a job': ['jobs/run'],
  'convert sbatch script': ['jobs/import'],
  'deploy an LLM': ['services/services'],
  'persistent storage': ['data/volumes'],
  'preemptible instances': ['jobs/capacity'],
  'see stdout': ['jobs/logs'],

  // Operators
  'add a user': ['operate/users'],
  'firewall ports': ['operate/network'],
  'https certificate': ['operate/install'],
  'restore from backup': ['operate/backup'],
  'prometheus alerts': ['operate/monitoring'],
  'take a machine offline': ['operate/maintenance'],
  'high availability': ['operate/standby'],
  'set GPU prices': ['sell/tariffs'],
  'connect a slurm cluster': ['platforms/slurm', 'operate/platforms'],
  'roll back to the previous version': ['operate/upgrade'],
  'set up SSO': ['start/sign-in'],
  autoscaling: ['operate/workers', 'services/services'],
  'limit GPUs per team': ['operate/users'],
};

test('the right page is among the first three results for 27 of 30 queries', async ({ page }) => {
  await page.goto('/manual/docs/start/concepts');
  await expect(page.getByRole('article')).toBeVisible();

  const misses: string[] = [];
  for (const [query, right] of Object.entries(QUERIES)) {
    // Typing would wait for the search box's delay. The box and the results follow the address in one render.
    await page.evaluate((q) => {
      history.replaceState(history.state, '', `?${new URLSearchParams({ q })}`);
      dispatchEvent(new PopStateEvent('popstate'));
    }, query);
    await expect(page.getByRole('searchbox')).toHaveValue(query);
    await expect(page.locator('.manual-hits').or(page.getByText('Nothing was found', { exact: true }))).toBeVisible();

    const links = await page.locator('.manual-hits a').evaluateAll((all) => all.map((a) => a.getAttribute('href')));
    const found = links.slice(0, 3).map((link) => `${link}`.replace(/^\/manual\/(docs\/)?|#.*/g, ''));
    if (!found.some((name) => right.includes(name))) misses.push(`"${query}" found ${found.join(', ') || 'nothing'}`);
  }

  for (const miss of misses) console.log(miss);
  expect(Object.keys(QUERIES).length - misses.length, misses.join('\n')).toBeGreaterThanOrEqual(27);
});
