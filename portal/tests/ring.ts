// Starts the demo ring on free ports for all tests, and gives them its command line.
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { chmodSync, cpSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';

export const PASSWORD = 'portal-test-1';
export const HOME = 'beijing';
/** The region that keeps only 1 MiB of a log. */
export const SHORT_LOGS = 'dalian';
/** The region with single sign-on. Its public host is `localhost`, so the provider is another site to the browser. */
export const SINGLE_SIGN_ON = 'guangzhou';
/** Lets a test add a pool whose machines are ready at once. */
const FAKE_BACKEND = '\n[adapters.fake]\nenabled = true\n';

function program() {
  if (!process.env.CAUSEWAY_BIN)
    throw new Error('set CAUSEWAY_BIN to the folder of the programs, or run `make test-portal`');
  return join(process.env.CAUSEWAY_BIN, 'causeway');
}

/** A region's address and key file. */
export function node(region = HOME) {
  return JSON.parse(readFileSync(join(process.env.CAUSEWAY_RING, region, 'node.json'), 'utf8'));
}

/** Runs the CLI as the region's administrator, and returns its output. */
export function cli(args, { region = HOME, input = '' } = {}) {
  const all = ['--data-dir', join(process.env.CAUSEWAY_RING, region), ...args];
  return execFileSync(program(), all, { input, encoding: 'utf8', stdio: 'pipe' });
}

/** Calls the API as the region's administrator. */
export async function call(method, path, body?, region = HOME, project?) {
  const { url, api_key_file } = node(region);
  const headers = {
    Authorization: `Bearer ${readFileSync(api_key_file, 'utf8').trim()}`,
    'Content-Type': 'application/json',
    ...(project && { 'X-Project': project }),
  };
  const response = await fetch(url + path, { method, headers, body: body && JSON.stringify(body) });
  const text = await response.text();
  if (!response.ok) throw new Error(`${method} ${path}: ${text}`);
  return text && JSON.parse(text);
}

async function freePorts(count) {
  const servers = Array.from({ length: count }, () => createServer().listen(0, '127.0.0.1'));
  await Promise.all(servers.map((server) => once(server, 'listening')));
  const ports = servers.map((server) => server.address().port);
  await Promise.all(servers.map((server) => once(server.close(), 'close')));
  return ports;
}

/** Starts the OpenID provider of `tests/counterparts/oidc` for the node at `publicUrl`, and returns that node's settings. */
async function startProvider(folder, publicUrl) {
  const packages = execFileSync('../scripts/npm.sh', [join(process.env.CAUSEWAY_BIN, '../tmp')], { encoding: 'utf8' });
  const [accounts, secret] = [join(folder, 'accounts.json'), join(folder, 'oidc.secret')];
  writeFileSync(accounts, JSON.stringify({ u1: { preferred_username: 'Li.Wei@example.org', groups: ['/ml'] } }));
  writeFileSync(secret, PASSWORD, { mode: 0o600 });
  const script = readFileSync('../tests/counterparts/oidc/provider.js', 'utf8');
  // It ends when this process closes its input.
  const provider = spawn(process.execPath, ['--input-type=module', '--eval', script], {
    cwd: packages.trim(),
    env: { ACCOUNTS: accounts, CLIENT_SECRET: PASSWORD, REDIRECT_URI: `${publicUrl}/v1/sso/callback` },
    stdio: ['pipe', 'pipe', 'ignore'],
  });
  const issuer = await new Promise((resolve, reject) => {
    createInterface(provider.stdout).on('line', (line) => line.startsWith('issuer ') && resolve(line.slice(7)));
    provider.on('exit', () => reject(new Error('the OpenID provider did not start')));
  });
  return `
[oidc]
issuer = "${issuer}"
client_id = "causeway"
client_secret_file = "${secret}"
public_url = "${publicUrl}"
groups = { "/ml" = "research" }
`;
}

async function start() {
  const folder = mkdtempSync(join(tmpdir(), 'causeway-portal-'));
  // Runs have their own user ids, and must be able to pass through.
  chmodSync(folder, 0o711);
  cpSync('../configs/lab', folder, { recursive: true });
  const ports = await freePorts(20);
  const oidc = await startProvider(folder, `http://localhost:${ports[3]}`);
  for (const name of readdirSync(folder).filter((file) => file.endsWith('.toml'))) {
    const limit = name === `${SHORT_LOGS}.toml` ? '\nlog_bytes_max = 1048576' : '';
    const text = readFileSync(join(folder, name), 'utf8').replace(/^\[adapters\.local\]/m, `$&${limit}`);
    const more = { [`${SINGLE_SIGN_ON}.toml`]: oidc, [`${HOME}.toml`]: FAKE_BACKEND }[name] ?? '';
    writeFileSync(join(folder, name), text.replace(/\b74[89]\d\b/g, (port) => ports[port - 7480]) + more);
  }
  process.env.CAUSEWAY_RING = join(folder, 'data');
  const args = [
    '--config',
    join(folder, 'ring.toml'),
    '--data',
    process.env.CAUSEWAY_RING,
    '--delay',
    '0',
    '--keep',
    '1',
  ];
  const lab = spawn(program(), ['lab', 'up', ...args], { stdio: ['ignore', 'pipe', 'inherit'] });
  process.on('exit', () => lab.kill('SIGINT'));
  const exited = once(lab, 'exit');
  const printed = [];
  await new Promise((resolve, reject) => {
    createInterface(lab.stdout).on('line', (line) => {
      printed.push(line);
      const link = /http\S+\/login#code=\S+/.exec(line)?.[0];
      if (link) resolve((process.env.CAUSEWAY_LINK = link));
    });
    exited.then(() => reject(new Error(`the ring did not start:\n${printed.join('\n')}`)));
  });
  return async () => {
    lab.kill('SIGINT');
    await exited;
    rmSync(folder, { recursive: true, force: true });
  };
}

export default async function setup() {
  const stop = await start();
  await call('POST', '/v1/projects', { name: 'browser' });
  for (const role of ['admin', 'operator', 'finance', 'viewer', 'submitter', 'supplier']) {
    cli(['user', 'create', `test-${role}`, '--password'], { input: `${PASSWORD}\n` });
    cli(['role', 'grant', role, '--user', `test-${role}`, ...(role === 'submitter' ? ['--project', 'browser'] : [])]);
  }
  return stop;
}
