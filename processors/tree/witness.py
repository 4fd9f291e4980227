"""Sends checkpoints to a place outside, as c2sp.org/tlog-witness defines it.

A witness refuses a checkpoint that does not continue the last one. Any server that only stores what it is sent serves,
too: `verify --against` finds the checkpoints in those files.
"""

from __future__ import annotations

import base64
from http import HTTPStatus
from typing import Final

import httpx2

from sluicegate.schemas.errors import Unavailable
from sluicegate.streams.log.merkle import NodeSource, prove_consistency
from sluicegate.text.urls import mask_passwords

TIMEOUT_SEC: Final = 10.0
ANSWER_BYTES_MAX: Final = 4_096


class Witness:
    """The witness whose `add-checkpoint` is at ``url``. For one thread."""

    def __init__(self, url: str) -> None:
        self._url = url
        self.size = 0
        """The size of the last checkpoint that it has taken."""

    def send(self, checkpoint: str, size: int, get_node: NodeSource) -> None:
        """Send a checkpoint of ``size`` leaves. Raises Unavailable unless the witness takes it."""
        status, answer = self._post(checkpoint, size, get_node, self.size)
        if status == HTTPStatus.CONFLICT and answer.strip().isdigit() and len(answer) < 20:
            if int(answer) > size:
                raise Unavailable(
                    f"the witness knows {int(answer)} records of this log, which has only {size}; "
                    "run `sluicegate verify`"
                )
            status, answer = self._post(checkpoint, size, get_node, int(answer))
        if not httpx2.codes.is_success(status):
            is_fork = status in (HTTPStatus.CONFLICT, HTTPStatus.UNPROCESSABLE_ENTITY)
            advice = (
                "it knows another history of this log"
                if is_fork
                else "check `witness_url`, and that it has the log's key"
            )
            raise Unavailable(f"the witness answers {status} to the checkpoint; {advice}")
        self.size = size

    def _post(self, checkpoint: str, size: int, get_node: NodeSource, old_size: int) -> tuple[int, bytes]:
        proof = "".join(
            f"{base64.b64encode(node).decode()}\n" for node in prove_consistency(get_node, min(old_size, size), size)
        )
        body, headers = f"old {old_size}\n{proof}\n{checkpoint}".encode(), {"content-type": "text/plain; charset=utf-8"}
        try:
            with httpx2.stream("POST", self._url, content=body, headers=headers, timeout=TIMEOUT_SEC) as response:
                return response.status_code, next(response.iter_bytes(ANSWER_BYTES_MAX), b"")
        except (httpx2.HTTPError, httpx2.InvalidURL) as error:
            raise Unavailable(f"the witness does not answer ({mask_passwords(str(error), self._url)})") from None
