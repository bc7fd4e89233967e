/**
 * Addresses of the manual, which the node serves. Name a page by its whole path in the repository, with an optional
 * anchor: `make quick` checks that such names exist.
 */

import { language } from '@/i18n';

export const INDEX = 'docs/README.md';

/** The pages that also exist in Chinese. */
export const TRANSLATIONS: Record<string, { page: string; title: string }> = {
  'README.md': { page: 'README.zh.md', title: '简介' },
  'docs/start/quickstart.md': { page: 'docs/start/quickstart.zh.md', title: '用户快速入门' },
  'docs/start/operator-quickstart.md': { page: 'docs/start/operator-quickstart.zh.md', title: '运维快速入门' },
};

/** The page of the manual for each part of the portal. The longest matching prefix counts. */
const TOPICS: Record<string, string> = {
  '/account': 'docs/start/sign-in.md',
  '/admin': 'docs/operate/users.md',
  '/admin/adapters': 'docs/operate/platforms.md#adapters',
  '/admin/alerts': 'docs/operate/monitoring.md',
  '/admin/audit': 'docs/operate/security.md#audit-log',
  '/admin/guests': 'docs/operate/guests.md',
  '/admin/hosts': 'docs/operate/maintenance.md#faulty-machines-disks-and-chips',
  '/admin/maintenance': 'docs/operate/maintenance.md',
  '/admin/members': 'docs/operate/members.md',
  '/admin/scheduling': 'docs/operate/members.md#placement-policy',
  '/analysis': 'docs/sell/reports.md',
  '/billing': 'docs/sell/billing.md',
  '/billing/approvals': 'docs/jobs/costs.md#approval-of-large-sums',
  '/billing/bookings': 'docs/jobs/capacity.md#bookings',
  '/billing/budgets': 'docs/jobs/costs.md',
  '/billing/credit-notes': 'docs/sell/invoices.md#credit-notes',
  '/billing/invoices': 'docs/sell/invoices.md',
  '/billing/payments': 'docs/sell/invoices.md#how-months-are-closed',
  '/billing/prepaid': 'docs/jobs/costs.md#prepaid-balances-and-vouchers',
  '/billing/statements': 'docs/sell/invoices.md',
  '/billing/tariffs': 'docs/sell/tariffs.md',
  '/cost': 'docs/jobs/costs.md',
  '/resources': 'docs/operate/pools.md',
  '/resources/dictionary': 'docs/reference/identifiers.md',
  '/resources/identifiers': 'docs/reference/identifiers.md',
  '/resources/machines': 'docs/workspaces/machines.md',
  '/supply': 'docs/sell/partners.md#collecting-resource-data',
  '/supply/credit': 'docs/sell/credit.md',
  '/supply/import': 'docs/sell/partners.md#importing-pools-from-a-spreadsheet',
  '/supply/orders': 'docs/sell/work-orders.md',
  '/supply/partners': 'docs/sell/partners.md',
  '/tasks': 'docs/start/portal.md#running-a-task',
  '/tasks/datasets': 'docs/data/datasets.md',
  '/tasks/new': 'docs/jobs/run.md#write-a-task',
  '/tasks/secrets': 'docs/data/secrets.md',
  '/tasks/services': 'docs/services/services.md',
  '/tasks/storage': 'docs/data/files.md#stored-results',
  '/tasks/workspaces': 'docs/workspaces/workspaces.md',
  '/tasks/volumes': 'docs/data/volumes.md',
};

/** The address at which the portal shows a page. */
export function manualPath(page = INDEX): string {
  return `/manual/${page.replace(/\.md(?=#|$)/, '')}`;
}

/** The translation of a page into the user's language, if there is one. */
export function translationOf(page: string): { page: string; title: string } | undefined {
  return language.get() === 'zh' ? TRANSLATIONS[page] : undefined;
}

/** The address of the page that explains a page of the portal. */
export function helpFor(pathname: string): string {
  const prefixes = Object.keys(TOPICS).filter((prefix) => `${pathname}/`.startsWith(`${prefix}/`));
  return manualPath(TOPICS[prefixes.sort().at(-1) ?? '']);
}

export function reasonPage(code: string): string {
  return `docs/reference/reasons.md#${code}`;
}

/** The page that a message of the node names, as in `see docs/operate/monitoring.md`. */
export function pageNamedIn(text: string): string | undefined {
  return /(?:^|\s)(docs\/[\w/-]+\.md\b(?:#[\w-]+)?)/.exec(text)?.[1];
}
