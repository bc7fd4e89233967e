"""An SMTP relay for the tests, on loopback: relay.py FOLDER PORT starttls|tls|plain.

It needs the login node:secret unless it is plain, rejects gone@, defers grey@ once, and appends each mail to FOLDER/mail.jsonl.
"""

import asyncio
import email
import email.policy
import json
import ssl
import sys
from pathlib import Path

from aiosmtpd.smtp import SMTP, AuthResult

folder, port, security = Path(sys.argv[1]), int(sys.argv[2]), sys.argv[3]


class Handler:
    has_deferred = False

    async def handle_RCPT(self, server, session, envelope, address, options):
        if address.startswith("gone@"):
            return "550 no such user"
        if address.startswith("grey@") and not self.has_deferred:
            self.has_deferred = True
            return "451 try again later"
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def handle_DATA(self, server, session, envelope):
        message = email.message_from_bytes(envelope.content, policy=email.policy.default)
        mail = {"to": envelope.rcpt_tos, "subject": message["subject"], "from": message["from"], "body": message.get_content()}
        with open(folder / "mail.jsonl", "a", encoding="utf-8") as file:
            file.write(json.dumps(mail) + "\n")
        return "250 queued"


def authenticate(server, session, envelope, mechanism, data):
    return AuthResult(success=(data.login, data.password) == (b"node", b"secret"), handled=False)


async def main():
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(folder / "cert.pem", folder / "key.pem")
    options = {
        "plain": {},
        "starttls": {"auth_required": True, "tls_context": context, "require_starttls": True},
        # aiosmtpd does not notice that the whole connection is encrypted.
        "tls": {"auth_required": True, "auth_require_tls": False},
    }[security]
    handler = Handler()
    server = await asyncio.get_running_loop().create_server(
        lambda: SMTP(handler, hostname="relay.test", authenticator=authenticate, **options),
        "127.0.0.1",
        port,
        ssl=context if security == "tls" else None,
    )
    print("listening", flush=True)
    await server.serve_forever()


asyncio.run(main())
