"""A real SMTP server on this machine, which keeps every mail in a Maildir."""

from __future__ import annotations

import email
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from email.policy import default
from pathlib import Path
from typing import Final

from aiosmtpd.controller import Controller
from aiosmtpd.handlers import Mailbox

READY_SEC: Final = 60


@contextmanager
def run_mail_server(maildir: Path) -> Iterator[int]:
    """Run the server until the block ends, and yield its port."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    server = Controller(Mailbox(maildir), "127.0.0.1", port, server_hostname="mail.example", ready_timeout=READY_SEC)
    server.start()
    try:
        yield port
    finally:
        server.stop()


def read_mails(maildir: Path) -> list[tuple[str, str]]:
    """Return the recipient and the body of each mail that the server has received, in alphabetical order."""
    mails = [email.message_from_bytes(path.read_bytes(), policy=default) for path in maildir.glob("new/*")]
    return sorted((str(mail["X-RcptTo"]), mail.get_content().strip()) for mail in mails)
