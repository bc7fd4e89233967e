// The picture of what a dataset's version, a task and a service were made from.
import { expect, expectAccessible, MARKUP, openAs, submit, test, visit } from './fixtures';
import { call, cli, HOME } from './ring';

test('a version, a task and a service show what they were made from', async ({ page }) => {
  const step = (name: string, script: string, more: object): Promise<string> =>
    submit(name, script, { placement: { regions: [HOME] }, ...more }, 'browser');
  const writes = (name: string): object => ({ outputs: [{ path: 'text', to: `data:${name}` }] });

  const first = await step(MARKUP, `echo ${JSON.stringify(MARKUP)} >text`, writes('words'));
  const second = await step('making', 'cp words/text .', { after: [first], inputs: ['data:words'], ...writes('made') });
  cli(['task', 'status', second, '--wait']);

  const picture = page.getByRole('region', { name: /^(Lineage|数据血缘)$/ });
  const names = picture.getByRole('button').locator('strong');
  const chain = ['making', 'data:words@1', MARKUP];

  await openAs(page, 'submitter', '/tasks/datasets?project=browser&name=made');
  await page.getByRole('link', { name: 'Version 1 and its lineage' }).click();
  await expect(names).toHaveText(['data:made@1', ...chain]);
  await expect(picture.locator('svg > path')).toHaveCount(3);
  await expect(page.getByRole('region', { name: 'making' })).toContainText('text → data:made');

  await picture.getByRole('button', { pressed: true }).focus();
  for (const key of ['Tab', 'Tab', 'Enter']) await page.keyboard.press(key);
  await expect(page.getByRole('region', { name: MARKUP })).toContainText(`echo ${JSON.stringify(MARKUP)}`);
  await expectAccessible(page);

  const service = { name: 'reader', command: ['sleep', '600'], inputs: ['data:made'], service: { port: 8000 } };
  await call('PUT', '/v1/services/reader', { ...service, grace_period: '1s' }, HOME, 'browser');
  try {
    await visit(page, '/tasks/services/reader?project=browser');
    await expect(names).toHaveText(['service:reader', /reader/, 'data:made@1', ...chain]);
    await visit(page, `/tasks/${second}?tab=lineage`);
    await expect(names).toHaveText(chain);
  } finally {
    await call('DELETE', '/v1/services/reader', undefined, HOME, 'browser');
  }

  // The task that wrote a deleted version stays in the picture.
  await call('DELETE', '/v1/datasets/words@1', undefined, HOME, 'browser');
  await page.locator('.topbar button[lang]').click();
  await page.reload();
  await expect(picture.getByRole('button', { name: /^data:words@1/ })).toContainText('已删除的数据集');
  await expect(names).toHaveText(chain);
  await call('DELETE', '/v1/datasets/made', undefined, HOME, 'browser');
});
