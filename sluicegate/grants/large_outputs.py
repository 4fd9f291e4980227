"""Split an output that is too large for a Kafka record into a summary and parts, and join them again. Pure.

A worker's MCP server may return a screenshot of 20 MB. The log then gets the output with a summary in place of each
binary part, as it does for a job that an agent runs itself:

    {"content": [{"type": "image", "data": "[image/png, 20000000 bytes, sha256 9f86d0...]"}]}

Output review judges that as usual. If the text alone is still too large, the worker reviews it by the grant's policy,
and the log gets that review and a summary of the whole document. What was left out goes to the Kafka topic `job.parts`.

Each part is encrypted with a key that is derived from the job's key and from a *label*:

    a binary part                  its summary, which contains the hash of the content
    the whole document             the salt of the worker's envelope
    the redacted document          the document's summary

An agent has the job's key, but it learns a label only if review releases it. Erasing the job's key ends all parts.
"""

from __future__ import annotations

import hmac
import json
from collections.abc import Callable, Iterator, Sequence
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from sluicegate.grants.outcomes import OUTPUT_BYTES_MAX
from sluicegate.policies.output.binary import summarize
from sluicegate.policies.output.loggable import LoggableValue, make_output_loggable, restore
from sluicegate.policies.output.redaction import REDACTED
from sluicegate.policies.output.review import UNREAD_REVIEW, Review
from sluicegate.policies.parsing.json_paths import iter_strings
from sluicegate.schemas.events import ApiReview, Sealed, StoredPart
from sluicegate.schemas.payload import SALT_BYTES, SUMMARY
from sluicegate.schemas.sealing import AES_256_GCM, NONCE_BYTES, Keyring, open_with, seal_with
from sluicegate.schemas.strict_json import to_json_bytes

if TYPE_CHECKING:
    from sluicegate.policies.snapshot.compile import CompiledPolicy

CHUNK_BYTES: Final = OUTPUT_BYTES_MAX
PARTS_MAX: Final = 500
"""With more binary parts than this, an output is treated as one text, so that their list stays small."""

ReadChunks = Callable[[Sequence[StoredPart]], dict[str, list[bytes]]]
"""Returns the records of parts by the parts' ids. A part of which a record is missing is left out."""


class SplitOutput(NamedTuple):
    """``content`` goes to the log, and ``parts`` has the rest by label. ``review`` is that of a summarized document."""

    content: bytes
    parts: dict[bytes, bytes]
    review: ApiReview | None = None


def split_output(policy: CompiledPolicy, content: bytes, salt: bytes, topic: str, tenant: str) -> SplitOutput:
    """Split an output, which is strict JSON. ``salt`` must be the salt of the envelope that will hold the summary."""
    loggable = make_output_loggable(json.loads(content), policy.output_policy.detectors)
    if len(loggable.parts) > PARTS_MAX:
        loggable = LoggableValue(content, {})
    parts = {_label_binary(summary): part.encode() for summary, part in loggable.parts.items()}
    if len(loggable.content) <= OUTPUT_BYTES_MAX:
        return SplitOutput(loggable.content, parts)
    review = policy.review_output(loggable.content, topic, tenant)
    summary = summarize(loggable.content, "application/json")
    parts[_label_whole(salt)] = loggable.content
    if review.decision != "ALLOW" and (redacted := review.document or review.redacted) is not None:
        parts[_label_redacted(summary)] = redacted
    return SplitOutput(to_json_bytes(summary), parts, to_api_review(review))


def split_unread(content: bytes, salt: bytes) -> SplitOutput:
    """Split an output that could not be read. All of it is one part, which only a person can release."""
    summary = to_json_bytes(summarize(content, "application/json"))
    return SplitOutput(summary, {_label_whole(salt): content}, to_api_review(UNREAD_REVIEW))


def to_api_review(review: Review) -> ApiReview:
    """Return what the log keeps of the review of a document that it does not hold."""
    return ApiReview(
        decision=review.decision,
        rule=review.rule,
        details=list(review.details),
        redacted_details=None if review.redacted is None else list(review.redacted_details),
        classes=list(review.classes),
        reason=review.reason,
        mark_contexts=list(review.mark_contexts),
    )


def _label_binary(summary: str) -> bytes:
    return b"binary " + summary.encode()


def _label_whole(salt: bytes) -> bytes:
    return b"whole " + salt


def _label_redacted(summary: str) -> bytes:
    return b"redacted " + summary.encode()


class PartKeys:
    """Names, encrypts and decrypts the parts of one job. Raises as `Keyring.leaf`."""

    def __init__(self, keys: Keyring, job_key_id: str) -> None:
        self._job_key = keys.leaf(job_key_id) if job_key_id else bytes(32)  # the tenant encrypts nothing

    def name(self, label: bytes) -> str:
        """Return the id of a part. It reveals nothing about the label."""
        return hmac.digest(self._job_key, b"sluicegate.part-id.v1 " + label, "sha256")[:16].hex()

    def _derive(self, label: bytes) -> bytes:
        return hmac.digest(self._job_key, b"sluicegate.part-key.v1 " + label, "sha256")

    def encrypt(self, label: bytes, content: bytes) -> Iterator[bytes]:
        """Yield the values of a part's records."""
        key = self._derive(label)
        for start in range(0, len(content), CHUNK_BYTES):
            sealed = seal_with(key, content[start : start + CHUNK_BYTES], bytes(SALT_BYTES), f"part/{start}")
            yield sealed.nonce + sealed.content

    def decrypt(self, label: bytes, values: Sequence[bytes]) -> bytes:
        """Return a part from the values of its records. Raises SealingError if one was changed or is misplaced."""
        key = self._derive(label)
        envelopes = (
            Sealed(
                algorithm=AES_256_GCM,
                key_id=f"part/{number * CHUNK_BYTES}",
                nonce=value[:NONCE_BYTES],
                content=value[NONCE_BYTES:],
            )
            for number, value in enumerate(values)
        )
        return b"".join(open_with(key, sealed)[0] for sealed in envelopes)


def join_output(
    released: Sealed, stored: Sequence[StoredPart], keys: Keyring, read: ReadChunks, *, is_redacted: bool
) -> Any:
    """Return a released output with its parts in place. The summary of a part that Kafka no longer has stays.

    Raises SealingError, and whatever ``read`` raises.
    """
    content, salt = keys.open(released)
    output, part_keys = json.loads(content), PartKeys(keys, released.key_id)
    stored_ids = {part.part_id for part in stored}

    def fetch(labels: Sequence[bytes]) -> dict[bytes, bytes]:
        ids = {label: part_id for label in labels if (part_id := part_keys.name(label)) in stored_ids}
        values = read([part for part in stored if part.part_id in ids.values()])
        return {label: part_keys.decrypt(label, values[part_id]) for label, part_id in ids.items() if part_id in values}

    if isinstance(output, str):
        label = _label_redacted(output) if is_redacted else _label_whole(salt)
        if part_keys.name(label) in stored_ids:
            output = json.loads(fetch([label]).get(label, content))
            if isinstance(output, str) and SUMMARY.fullmatch(output):
                return output
    summaries = {text: _label_binary(text) for _, text in iter_strings(output) if SUMMARY.match(text)}
    found = fetch(list(summaries.values()))
    parts = {summary: found[label].decode() for summary, label in summaries.items() if label in found}
    # If review has changed the text that follows a summary, that part has a finding and no label any more.
    changed = [
        summary for summary, label in summaries.items() if is_redacted and part_keys.name(label) not in stored_ids
    ]
    return restore(output, LoggableValue(b"", parts | dict.fromkeys(changed, REDACTED)))
