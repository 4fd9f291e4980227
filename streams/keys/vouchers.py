"""Let a worker pool prove to the key service that it was asked to work on a job. Pure.

The gate puts a *voucher* into a header of each grant. The key service has the same master key and computes the voucher
again, so it needs no record of any job. A voucher is valid for one pool and one job:

    >>> master, key_id = bytes(32), "acme/bot/2027-01/08243666f9"
    >>> make_voucher(master, "mail", key_id) == make_voucher(master, "payments", key_id)
    False

A voucher is no secret, because the pool must also sign its request.
"""

from __future__ import annotations

import hmac
from typing import Final

from sluicegate.schemas.payload import join_framed
from sluicegate.streams.contract.engine import Headers

VOUCHER_HEADER: Final = "sg_voucher"
VOUCHER_CHARS: Final = 32


def make_voucher(master: bytes, pool: str, job_key_id: str) -> str:
    """Return the voucher with which a pool gets the keys of a job and of its unreviewed output, as hex digits."""
    message = join_framed(b"sluicegate.voucher.v1", pool.encode(), job_key_id.encode())
    return hmac.digest(master, message, "sha256").hex()[:VOUCHER_CHARS]


def get_voucher(headers: Headers) -> str:
    """Return the voucher in the headers of a grant; empty if there is none."""
    return dict(headers).get(VOUCHER_HEADER, b"")[:VOUCHER_CHARS].decode(errors="replace")
