// A real OpenID provider on a free loopback port. Prints its issuer, and stops when standard input closes.
// ACCOUNTS names a JSON file of claims by subject, which is read at each login. Any password is accepted.
// A subject whose claims are null has been removed.
// AUTH_METHOD, if set, is the only way in which the client may send its secret.
import { readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import process from 'node:process';
import { text } from 'node:stream/consumers';
import { URLSearchParams } from 'node:url';
import Provider from 'oidc-provider';

const { ACCOUNTS, AUTH_METHOD, CLIENT_SECRET, REDIRECT_URI } = process.env;

// The rules of other providers that oidc-provider does not have. Returns an error and its description.
function refusal(hasBasic, form) {
  // Okta refuses this pair, and Casdoor ignores the header.
  if (hasBasic && form.has('client_id')) return ['invalid_request', 'Cannot supply multiple client credentials.'];
  // Ory Hydra and Authelia accept only the registered method.
  if (AUTH_METHOD && hasBasic !== (AUTH_METHOD === 'client_secret_basic')) {
    return ['invalid_client', `The client is registered for ${AUTH_METHOD}.`];
  }
}

const server = createServer().listen(0, '127.0.0.1', () => {
  const issuer = `http://127.0.0.1:${server.address().port}`;
  const provider = new Provider(issuer, {
    clients: [{
      client_id: 'causeway',
      ...(CLIENT_SECRET ? { client_secret: CLIENT_SECRET } : { token_endpoint_auth_method: 'none' }),
      redirect_uris: [REDIRECT_URI],
      grant_types: ['authorization_code', 'refresh_token', 'urn:ietf:params:oauth:grant-type:device_code'],
    }],
    features: { deviceFlow: { enabled: true } },
    pkce: { required: () => true },
    claims: { openid: ['sub'], profile: ['preferred_username', 'groups'], email: ['email'] },
    findAccount: (_, sub) => {
      const claims = JSON.parse(readFileSync(ACCOUNTS))[sub];
      return claims === null ? undefined : { accountId: sub, claims: () => ({ sub, ...claims }) };
    },
  });
  const handle = provider.callback();
  server.on('request', async (request, response) => {
    if (request.method === 'POST' && ['/token', '/device/auth'].includes(request.url)) {
      request.body = await text(request);
      const refused = refusal('authorization' in request.headers, new URLSearchParams(request.body));
      if (refused) {
        const [error, error_description] = refused;
        response.writeHead(400, { 'content-type': 'application/json' });
        return response.end(JSON.stringify({ error, error_description }));
      }
    }
    return handle(request, response);
  });
  process.stdout.write(`issuer ${issuer}\n`);
});
process.stdin.on('end', () => process.exit()).resume();
