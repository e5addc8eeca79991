"""Runs aiosmtpd, and appends each mail to a file as JSON, read by Python's own parser."""

import asyncio
import base64
import email
import email.header
import json
import ssl
import sys

from aiosmtpd.smtp import SMTP, AuthResult

file, user, password, certificate, mechanisms, port = sys.argv[1:]


class Mailbox:
    async def auth_XOAUTH2(self, server, args):
        login = base64.b64decode(args[1]).decode()
        return AuthResult(success=login.startswith(f"user={user}\x01auth=Bearer token-"), handled=False)

    async def handle_MAIL(self, server, session, envelope, address, options):
        if address.startswith("nobody@"):
            return "553 sender not owned by this user"
        envelope.mail_from = address
        return "250 OK"

    async def handle_RCPT(self, server, session, envelope, address, options):
        if address.startswith("nobody@"):
            return "550 no such user"
        if address.startswith("full@"):
            return "452 mailbox full"
        if len(envelope.rcpt_tos) == 100:
            return "452 4.5.3 Error: too many recipients"
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def handle_DATA(self, server, session, envelope):
        if envelope.rcpt_tos[0].startswith("quota@"):
            return "550 5.4.5 Daily user sending limit exceeded"
        if envelope.rcpt_tos[0].startswith("sandbox@"):
            return "554 Message rejected: Email address is not verified"
        mail = email.message_from_bytes(envelope.content)
        headers = {k: str(email.header.make_header(email.header.decode_header(v))) for k, v in mail.items()}
        parts = {p.get_content_type(): p.get_payload(decode=True).decode() for p in mail.walk() if not p.is_multipart()}
        with open(file, "a") as out:
            print(json.dumps({"Recipients": envelope.rcpt_tos, "Headers": headers, "Parts": parts}), file=out)
        return "250 OK"


def log_in(server, session, envelope, mechanism, login):
    return AuthResult(success=login == (user.encode(), password.encode()), handled=False)


async def main():
    tls = None
    if certificate:
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(certificate)

    def session():
        return SMTP(
            Mailbox(),
            hostname="localhost",
            tls_context=tls,
            auth_exclude_mechanism={"PLAIN", "LOGIN", "XOAUTH2"} - set(mechanisms.split(",")),
            authenticator=log_in,
            auth_required=True,
            auth_require_tls=bool(tls),
        )

    server = await asyncio.get_running_loop().create_server(session, "127.0.0.1", int(port))
    print("mailbox is open", flush=True)
    await server.serve_forever()


asyncio.run(main())
