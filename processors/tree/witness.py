"""Send checkpoints to a witness, which is a server that the operator does not control.

Whoever has the log's key can rewrite the log and sign it again. Only a checkpoint that somebody else received earlier
reveals that. The protocol is `add-checkpoint` of c2sp.org/tlog-witness. For example, if the witness last saw 100
leaves, the body of the request is:

    old 100
    <the consistency proof from 100 leaves to the new size, one hash in base64 per line>

    <the new checkpoint>

The consistency proof (RFC 6962, section 2.1.2) shows that the new tree only appends to the old one, and a witness
refuses the checkpoint otherwise. A server that merely stores each request also works, because `verify --against` finds
the checkpoints in the stored files.
"""

from __future__ import annotations

import base64
from http import HTTPStatus
from typing import Final

import httpx2

from sluicegate.outbound.client import create_client
from sluicegate.schemas.errors import Unavailable
from sluicegate.streams.log.merkle import NodeSource, prove_consistency
from sluicegate.text.urls import mask_passwords

TIMEOUT_SEC: Final = 10.0
ANSWER_BYTES_MAX: Final = 4_096
_SIZE_CHARS_MAX: Final = 19
"""The longest answer that is read as a tree size."""


class WitnessAhead(Unavailable):
    """The witness has a checkpoint of ``size`` leaves, which is more than the checkpoint that it was sent."""

    def __init__(self, size: int, sent_size: int) -> None:
        super().__init__(
            f"the witness knows {size} records of this log, which has only {sent_size}; run `sluicegate verify`"
        )
        self.size = size


class Witness:
    """The client for a witness whose `add-checkpoint` endpoint is at ``url``. Only one thread may use it."""

    def __init__(self, url: str) -> None:
        self._url = url
        self.size = 0
        """The size of the last checkpoint that the witness has accepted."""

    def send(self, checkpoint: str, size: int, get_node: NodeSource) -> None:
        """Send a checkpoint of ``size`` leaves. Raises Unavailable unless the witness accepts it."""
        status, answer = self._post(checkpoint, size, get_node, self.size)
        # If our old size is wrong, as it is after a restart, the witness answers 409 with the size that it knows.
        if status == HTTPStatus.CONFLICT and answer.strip().isdigit() and len(answer) <= _SIZE_CHARS_MAX:
            known_size = int(answer)
            if known_size > size:
                raise WitnessAhead(known_size, size)
            status, answer = self._post(checkpoint, size, get_node, known_size)
        if not httpx2.codes.is_success(status):
            if status in (HTTPStatus.CONFLICT, HTTPStatus.UNPROCESSABLE_ENTITY):
                advice = "it knows another history of this log"
            else:
                advice = "check `witness_url`, and that it has the log's key"
            raise Unavailable(f"the witness answers {status} to the checkpoint; {advice}")
        self.size = size

    def _post(self, checkpoint: str, size: int, get_node: NodeSource, old_size: int) -> tuple[int, bytes]:
        """Send one request, and return the HTTP status and the beginning of the answer."""
        nodes = prove_consistency(get_node, min(old_size, size), size)
        proof_lines = "".join(f"{base64.b64encode(node).decode()}\n" for node in nodes)
        body = f"old {old_size}\n{proof_lines}\n{checkpoint}".encode()
        headers = {"content-type": "text/plain; charset=utf-8"}
        try:
            with (
                create_client() as client,
                client.stream("POST", self._url, content=body, headers=headers, timeout=TIMEOUT_SEC) as response,
            ):
                return response.status_code, next(response.iter_bytes(ANSWER_BYTES_MAX), b"")
        except (httpx2.HTTPError, httpx2.InvalidURL) as error:
            raise Unavailable(f"the witness does not answer ({mask_passwords(str(error), self._url)})") from None
