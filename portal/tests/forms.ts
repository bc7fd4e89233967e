// Every form of the portal, and how to reach it. `forms.spec.ts` fails if a source file has a form that is not here.
import { HOME } from './ring';

export interface Form {
  /** The page's address. */
  at: string;
  /** The button that opens its dialog. Without one, the form is part of the page. */
  open?: string;
  /** What to do on the page before that. */
  prepare?: (page) => Promise<unknown>;
  /** Values by field. Other required fields get any valid value. */
  fill?: Record<string, string>;
  /** Optional fields that need a value too. */
  choose?: string[];
  /** The path of its request, if that is a `GET`. */
  reads?: string;
  /** Whether it asks for a quote by itself. */
  quoted?: boolean;
  /** Whether its refusals concern a file's cells or a search, and so mark no field. */
  unmarked?: boolean;
}

const [RUNNING, FAILED] = ['1', '2'].map((digit) => digit.padStart(26, '0'));
const project = 'default';
const here = { region: HOME, origin: HOME, project };
const pool = { ...here, classes: [{}] };

/** The objects whose pages and rows have forms. */
export const SAMPLES = {
  adapters: [{ name: 'workers', provisions: true }],
  'adapters/workers': { adapter: { name: 'workers' }, plugin: { sha256: 'a'.repeat(64) } },
  'approval-thresholds': [{ project }],
  'booking-offers': [{}],
  bookings: [{ project, state: 'confirmed' }],
  budgets: [{ project }],
  'credit-notes': [{ provider: HOME, state: 'requested' }],
  'credit/appeals': [{ holder: HOME, state: 'open' }],
  'credit/scores/sample': { holder: HOME },
  'credit/scores/sample/history': [{ points: -1 }],
  datasets: [{ project, stored_in: [HOME, 'dalian'], one_copy: { cause: 'unconfirmed' } }],
  'datasets/sample/copies': {},
  'elastic-pools': [{}],
  groups: [{}],
  guests: [{}],
  hosts: [{ chips: ['0'] }],
  'identifiers/sample': { state: 'active', owner_region: HOME },
  machines: [{ ...here, state: 'ready' }],
  'members/sample': { state: 'active', connection: 'direct', enterprise_codes: ['PSAMPLE01'] },
  'orders/sample': { actions: ['comment', 'attach', 'cancel', 'extend', 'assign', 'deliver'] },
  'partners/sample': { state: 'approved', contacts: [{}] },
  'partners/sample/margins': [],
  'partners/sample/payouts': [],
  'partners/sample/statements': [],
  'pool-submissions/1': { state: 'pending' },
  pools: [
    { ...pool, name: 'gpus', backend: 'workers', cordoned: true },
    { ...pool, name: 'racks', backend: 'manual' },
    { ...pool, name: 'abroad', region: 'dalian' },
  ],
  'pools/gpus/machines': { login: 'root' },
  pseudonyms: [{}],
  'receipts/sample': { buyer: HOME, provider: HOME, state: 'confirmed', metered: {} },
  roles: [{ name: 'reader', permissions: ['view'] }],
  secrets: [{}],
  'services/sample': { project, state: 'ready' },
  'services/sample/keys': [],
  [`tasks/${RUNNING}`]: { ...here, id: RUNNING, state: 'running', reason: { code: 'budget_exceeded' } },
  [`tasks/${RUNNING}/purchase`]: { max_runtime_s: 3600 },
  [`tasks/${RUNNING}/quote`]: { needed: {} },
  [`tasks/${FAILED}`]: { ...here, id: FAILED, state: 'failed' },
  [`tasks/${FAILED}/row`]: {},
  volumes: [{ project, state: 'ready', size_bytes: 2 ** 30, protection: {} }],
  workers: [{}],
  workspaces: [{ project, state: 'stopped', time_left_s: 60, spec: { gpus: 'H800:1' } }],
};

async function editPolicy(page) {
  await page.locator('#runtime_ms_max').fill('7');
}

async function searchOffers(page) {
  await page.getByRole('button', { name: 'Search', exact: true }).click();
}

/** By the file in `src/features` that has them. */
export const FORMS: Record<string, Form[]> = {
  'admin/Guests': [{ at: '/admin/maintenance', open: 'Evict' }],
  'admin/access/CreateToken': [{ at: '/admin/users?tab=tokens', open: 'Create token' }],
  'admin/access/Groups': [
    { at: '/admin/users?tab=groups', open: 'Add group' },
    { at: '/admin/users?tab=groups', open: 'Change users', choose: ['members'] },
  ],
  'admin/access/Users': [{ at: '/admin/users', open: 'Add user' }],
  'admin/access/User': [{ at: '/admin/users/test-viewer', open: 'Edit' }],
  'admin/access/SetPassword': [{ at: '/account', open: 'Change password' }],
  'admin/access/Grants': [{ at: '/admin/roles', open: 'Grant a role' }],
  'admin/access/Roles': [
    { at: '/admin/roles?tab=roles', open: 'Add role' },
    { at: '/admin/roles?tab=roles', open: 'Edit' },
  ],
  'admin/access/Projects': [{ at: '/admin/projects', open: 'Add project' }],
  'admin/access/Invitations': [{ at: '/admin/projects/default', open: 'Invite a colleague' }],
  'admin/access/quotas': [{ at: '/admin/projects/default', open: 'Set quota' }],
  'admin/access/Secrets': [
    { at: '/tasks/secrets?project=default', open: 'Add secret' },
    { at: '/tasks/secrets?project=default', open: 'Replace' },
  ],
  'admin/adapters/Conformance': [{ at: '/admin/adapters/workers?tab=test', open: 'Run the test' }],
  'admin/adapters/PluginActions': [{ at: '/admin/adapters/workers?tab=test', open: 'Swap version' }],
  'admin/audit/Verify': [{ at: '/admin/audit', open: 'Verify', reads: '/v1/audit:verify' }],
  'admin/guests/GuestUsers': [
    { at: '/admin/guests', open: 'Ban' },
    { at: '/admin/guests', open: 'Resolve a pseudonym' },
  ],
  'admin/hosts/ElasticPools': [{ at: '/admin/hosts', open: 'Edit' }],
  'admin/hosts/Faults': [{ at: '/admin/hosts', open: 'Take out of service' }],
  'admin/hosts/workerActions': [
    { at: '/admin/hosts', open: 'Add a worker' },
    { at: '/admin/hosts', open: 'Drain' },
    { at: '/admin/hosts', open: 'Remove' },
  ],
  'admin/members/FederationPolicy': [{ at: '/admin/members?tab=policy', open: 'Propose a change' }],
  'admin/members/Rules': [{ at: '/admin/members?tab=policy', open: 'Propose other rules' }],
  'admin/members/Invitations': [{ at: '/admin/members?tab=policy', open: 'Invite a region' }],
  'admin/members/Member': [
    { at: '/admin/members/sample', open: 'Expel', fill: { region: 'sample' } },
    { at: '/admin/members/sample', open: 'Correct location' },
    { at: '/admin/members/sample', open: 'Change codes' },
  ],
  'admin/scheduling/Scheduling': [
    { at: '/admin/scheduling', open: 'Reset to the configuration file' },
    { at: '/admin/scheduling', prepare: editPolicy, open: 'Apply' },
  ],

  'billing/Approvals': [
    { at: '/billing/approvals', open: 'Require approval' },
    { at: '/billing/approvals', open: 'Edit' },
  ],
  'billing/Bookings': [{ at: '/billing/bookings', open: 'Extend', quoted: true }],
  'billing/BookingOffers': [
    { at: '/billing/bookings', prepare: searchOffers, open: 'Book', quoted: true },
    { at: '/billing/bookings', reads: '/v1/booking-offers', unmarked: true },
  ],
  'billing/Budgets': [
    { at: '/billing/budgets', open: 'Add budget' },
    { at: '/billing/budgets', open: 'Edit' },
  ],
  'billing/ExportCharges': [{ at: '/billing/invoices', open: 'Export charges', reads: '/v1/charges' }],
  'billing/RecordPayment': [{ at: '/billing/payments', open: 'Record payment' }],
  'billing/Statements': [{ at: '/billing/statements', open: 'Close a month' }],
  'billing/Tariffs': [{ at: '/billing/tariffs', open: 'Add tariff' }],
  'billing/ReceiptDispute': [{ at: '/billing/receipts/sample', open: 'Correct amount' }],
  'billing/credit-notes/decisions': [
    { at: '/billing/receipts/sample', open: 'Dispute' },
    { at: '/billing/credit-notes', open: 'Approve' },
    { at: '/billing/credit-notes', open: 'Reject' },
  ],
  'billing/credit-notes/CreditIncident': [{ at: '/billing/credit-notes', open: 'Credit an incident' }],
  'billing/prepaid/funding': [
    { at: '/billing/prepaid', open: 'Top up' },
    { at: '/billing/prepaid', open: 'Set credit limit' },
  ],
  'billing/prepaid/GrantVoucher': [{ at: '/billing/prepaid?tab=vouchers', open: 'Grant a voucher' }],

  'resources/Releases': [{ at: '/resources/dictionary?tab=releases', open: 'Publish a release' }],
  'resources/identifiers/Identifier': [{ at: '/resources/identifiers/sample', open: 'Retire' }],
  'resources/identifiers/IdentifierForm': [{ at: '/resources/identifiers/new' }],
  'resources/machines/Order': [
    { at: '/resources/machines', open: 'Create a machine', quoted: true },
    { at: '/resources/machines', open: 'Resize', fill: { cores: '2' }, quoted: true },
  ],
  'resources/machines/Provision': [{ at: '/resources/machines', open: 'Provision directly', quoted: true }],
  'resources/machines/Terms': [{ at: `/resources/pools/${HOME}/gpus`, open: 'Edit' }],

  'supply/credit/Appeals': [
    { at: '/supply/credit?tab=appeals', open: 'Uphold' },
    { at: '/supply/credit?tab=appeals', open: 'Reject' },
  ],
  'supply/credit/Probes': [{ at: '/supply/credit?tab=probes', open: 'Start a probe', quoted: true }],
  'supply/credit/Score': [{ at: '/supply/credit/sample', open: 'Appeal' }],
  'supply/orders/Templates': [{ at: '/supply/orders?tab=templates', open: 'Add a template' }],
  'supply/orders/Discussion': [{ at: '/supply/orders/sample', open: 'Add' }],
  'supply/orders/actions': [
    { at: '/supply/orders/sample', open: 'Cancel order' },
    { at: '/supply/orders/sample', open: 'Extend' },
    { at: '/supply/orders/sample', open: 'Assign' },
    { at: '/supply/orders/sample', open: 'Enter access details' },
  ],
  'supply/partners/Partners': [{ at: '/supply/partners', open: 'Add a partner' }],
  'supply/partners/Partner': [
    { at: '/supply/partners/sample', open: 'Edit' },
    { at: '/supply/partners/sample', open: 'Suspend' },
  ],
  'supply/partners/Documents': [{ at: '/supply/partners/sample', open: 'Upload' }],
  'supply/partners/Margins': [{ at: '/supply/partners/sample', open: 'Set margin' }],
  'supply/partners/Payouts': [{ at: '/supply/partners/sample', open: 'Record payout' }],
  'supply/pools/Attributes': [{ at: '/supply/pools/general', open: 'Set attributes' }],
  'supply/pools/Import': [{ at: '/supply/import', unmarked: true }],
  'supply/pools/PoolForm': [{ at: '/supply/new-pool' }],
  'supply/pools/Pools': [{ at: '/supply/pools?tab=conflicts', open: 'Precedence' }],
  'supply/pools/Submission': [{ at: '/supply/submissions/1', open: 'Reject' }],

  'tasks/OpenApp': [{ at: `/tasks/${RUNNING}`, open: 'TensorBoard' }],
  'tasks/detail/Extend': [{ at: `/tasks/${RUNNING}`, open: 'Extend', quoted: true }],
  'tasks/detail/Quote': [{ at: `/tasks/${RUNNING}`, open: 'Raise quote' }],
  'tasks/detail/RunAgain': [{ at: `/tasks/${FAILED}`, open: 'Retry', quoted: true }],
  'tasks/storage/DeleteResults': [{ at: `/tasks/${FAILED}`, open: 'Delete results' }],
  'tasks/datasets/Copies': [{ at: '/tasks/datasets?project=default', open: 'Add second copy' }],
  'tasks/datasets/Datasets': [
    { at: '/tasks/datasets?project=default', open: 'Copy to…', quoted: true },
    { at: '/tasks/datasets?project=default', open: 'Remove' },
  ],
  'tasks/datasets/UploadDataset': [{ at: '/tasks/datasets?project=default', open: 'Upload dataset' }],
  'tasks/services/Keys': [{ at: '/tasks/services/sample?project=default', open: 'Create key' }],
  'tasks/services/ServicePage': [{ at: '/tasks/services/sample?project=default', open: 'Scale', quoted: true }],
  'tasks/storage/Volumes': [
    { at: '/tasks/volumes?project=default', open: 'Create volume', quoted: true },
    { at: '/tasks/volumes?project=default', open: 'Resize', quoted: true },
  ],
  'tasks/workspaces/Start': [{ at: '/tasks/workspaces?project=default', open: 'Start', quoted: true }],
  'tasks/workspaces/Workspaces': [
    { at: '/tasks/workspaces?project=default', open: 'Extend', quoted: true },
    { at: '/tasks/workspaces?project=default', open: 'Edit' },
  ],
  'tasks/submit/Launch': [{ at: '/tasks/new?kind=workspace&project=default', open: 'See the price', quoted: true }],
};

/** The forms that need no session, by their file in `src`. */
export const PUBLIC_FORMS: Record<string, Form[]> = {
  'app/Join': [{ at: '/join#invitation=sample' }],
  'app/Login': [{ at: '/login' }],
};

/** How many forms of a file in `src` the node cannot refuse. */
export const OTHER_FORMS = {
  // What the forms above are made of.
  'ui/Dialog': 1,
  'ui/RequestForm': 1,
  'features/billing/QuotedDialog': 1,
  // Templates stay in the browser.
  'features/tasks/submit/TemplateMenu': 2,
};
