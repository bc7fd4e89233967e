/** Addresses of the manual, which the node serves. */

/** The page of the manual for each part of the portal. The longest matching prefix counts. */
const TOPICS: Record<string, string> = {
  '/account': 'sign-in',
  '/admin': 'access',
  '/admin/adapters': 'adapters',
  '/admin/alerts': 'alerts',
  '/admin/audit': 'audit',
  '/admin/hosts': 'host-health',
  '/admin/maintenance': 'maintenance',
  '/admin/members': 'membership',
  '/admin/scheduling': 'placement-policy',
  '/analysis': 'reports',
  '/billing': 'billing',
  '/billing/bookings': 'bookings',
  '/billing/budgets': 'budgets',
  '/billing/credit-notes': 'credit-notes',
  '/billing/invoices': 'invoices',
  '/billing/payments': 'settlement',
  '/billing/prepaid': 'prepaid',
  '/billing/statements': 'invoices',
  '/billing/tariffs': 'tariffs',
  '/resources': 'pools',
  '/resources/dictionary': 'identifier',
  '/resources/identifiers': 'identifier',
  '/resources/machines': 'adapters/machines',
  '/supply': 'collection',
  '/supply/credit': 'credit',
  '/supply/import': 'import',
  '/supply/orders': 'work-orders',
  '/supply/partners': 'partners',
  '/tasks': 'portal#running-a-task',
  '/tasks/datasets': 'datasets',
  '/tasks/new': 'write-a-task',
  '/tasks/services': 'services',
  '/tasks/storage': 'storage',
  '/tasks/workspaces': 'workspaces',
  '/tasks/volumes': 'lasting-volumes',
};

/** The address of `docs/NAME.md`. */
export function manualPath(name = 'README'): string {
  return `/manual/docs/${name}`;
}

/** The address of the page that explains a page of the portal. */
export function helpFor(pathname: string): string {
  const prefixes = Object.keys(TOPICS).filter((prefix) => `${pathname}/`.startsWith(`${prefix}/`));
  return manualPath(TOPICS[prefixes.sort().at(-1) ?? '']);
}

/** The page that a message of the node names, as in `see docs/operate/monitoring.md`. */
export function pageNamedIn(text: string): string | undefined {
  return /(?:^|\s)docs\/([\w/-]+)\.md\b/.exec(text)?.[1];
}
