"""Decrypt an output, review it by the output policy, and encrypt what comes of it. Pure.

    decision     envelopes
    ALLOW        the output is released, under the job's key
    REDACT       the redacted output is released, under the job's key
    QUARANTINE   the raw output is encrypted under a separate key, and a preview under the job's key

The separate key keeps everybody who may read the job, including its agent, from reading a held output. For the same
reason, a worker encrypts what it returns with a key that the agent cannot get. An output arrives under the job's key
only if the agent has made it. The detectors are in `policies/output`.
"""

from __future__ import annotations

import hashlib
from typing import Final

import msgspec

from sluicegate.policies.output.customers import Customer
from sluicegate.policies.output.redaction import HELD
from sluicegate.policies.output.review import UNREAD_REVIEW, Background, Review, only_observe
from sluicegate.policies.parsing.json_paths import ROOT
from sluicegate.policies.snapshot.compile import CompiledPolicy
from sluicegate.processors.base.context import ERASED_REASON, PAYLOAD_ERASED
from sluicegate.processors.outputs.state import BREACH, Attempt, OutputsContext, get_own_action, is_in_doubt, is_step
from sluicegate.schemas.end_users import get_user
from sluicegate.schemas.errors import KeyErased, SealingError, Unread
from sluicegate.schemas.events import Output, RedactionDetail, Sealed
from sluicegate.schemas.ids import AGENT_POOL, derive_id
from sluicegate.schemas.key_ids import parse_key_id, quarantine_key, to_release_key_id
from sluicegate.schemas.lookup_answers import get_lookup_key
from sluicegate.schemas.payload import NONE, SALT_BYTES, SUMMARY, hash_payload

RELEASE_REDACTED: Final = "release_redacted"
EMPTY_PREVIEW: Final = b"null"
"""The content of a request that has nothing to show, or no room for it."""
REQUEST_BYTES_MAX: Final = 900_000
"""How large the raw and the redacted output may be together in a request."""


class ReviewedOutput(msgspec.Struct, frozen=True):
    """The review of an output, and the envelopes made from it.

    ``released`` and ``result_hash`` belong to a released output. For a held one, ``raw`` is the whole output,
    ``redacted`` the part that a person may release (None if there is none), and ``preview`` what the request shows.
    """

    review: Review
    released: Sealed | None = None
    result_hash: str = ""
    raw: Sealed | None = None
    redacted: Sealed | None = None
    preview: Sealed | None = None


UNREADABLE: Final = ReviewedOutput(Review(decision="QUARANTINE", rule=PAYLOAD_ERASED, reason=ERASED_REASON))
"""An output whose key was erased before it was reviewed: the job ran, but nothing is released."""


MALFORMED: Final = ReviewedOutput(Review(decision="QUARANTINE", rule="malformed", reason="the output is damaged"))
_TOO_LARGE: Final = "The output is too large for its scanners and for the check of its customers"


def review_output(ctx: OutputsContext, event: Output, attempt: Attempt) -> ReviewedOutput | tuple[str, str]:
    """Review an output. Returns a code and a message if it is refused."""
    try:
        return ctx.control.read_sealed(review_content, ctx, event, attempt, [*attempt.breached, *event.breached])
    except KeyErased:
        return UNREADABLE


def review_content(
    ctx: OutputsContext, event: Output, attempt: Attempt, broken: list[str]
) -> ReviewedOutput | tuple[str, str]:
    """Decrypt and review an output, or return a refusal's code and message. Raises KeyErased."""
    try:
        content, salt = ctx.control.keys.open(event.output)
    except KeyErased:
        raise
    except SealingError as error:
        return "malformed", str(error)
    if event.output_hash != hash_payload(content, salt) or len(content) != event.output_size_bytes:
        return "hash_mismatch", "the output does not match its hash or size"
    review = hold_if_breached(_review(ctx, event, content, attempt), broken)
    raw_salt, redacted_salt = _choose_salts(ctx, event, salt)
    if review.decision != "QUARANTINE":
        document = review.document or b""
        # The summary of a redacted document is unchanged, but its salt would open the whole document in `job.parts`.
        if document == content and not (event.parts and review.decision == "REDACT"):
            released = _seal_output(ctx, event, content, salt) if is_unreviewed(event.output) else event.output
            return ReviewedOutput(review, released, event.output_hash)
        released = _seal_output(ctx, event, document, redacted_salt)
        return ReviewedOutput(review, released, hash_payload(document, redacted_salt))
    redacted = None if review.redacted is None else _seal_output(ctx, event, review.redacted, redacted_salt)
    raw = _seal_output(ctx, event, content, raw_salt, get_quarantine_key_id(event, request_id(event)))
    fits = redacted is not None and len(redacted.content) + len(event.output.content) <= REQUEST_BYTES_MAX
    preview = redacted if redacted is not None and fits else _seal_output(ctx, event, EMPTY_PREVIEW, redacted_salt)
    return ReviewedOutput(review, raw=raw, redacted=redacted, preview=preview)


def _review(ctx: OutputsContext, event: Output, content: bytes, attempt: Attempt) -> Review:
    """Review the content, or take over the agent API's review of it. In observe mode, the output is always allowed."""
    policy = ctx.control.policy
    api_review = event.api_review
    # A worker's review counts only for a document that the log does not hold, of which the content is the summary.
    is_summary = bool(event.parts) and SUMMARY.fullmatch(content.decode(errors="replace")[1:-1]) is not None
    if api_review is None or not (attempt.pool == AGENT_POOL or is_summary):
        review = _review_within_budget(ctx, event, content, attempt)
    else:
        review = Review(
            decision=api_review.decision,
            rule=api_review.rule,
            details=tuple(api_review.details),
            document=None if api_review.decision == "QUARANTINE" else content,
            redacted=None if api_review.redacted_details is None else content,
            redacted_details=tuple(api_review.redacted_details or ()),
            classes=tuple(api_review.classes),
            reason=api_review.reason,
            mark_contexts=tuple(api_review.mark_contexts),
        )
        if (action := get_own_action(ctx, attempt)).result_scanners or action.customer_keys:
            review = _hold(review, review.rule, _TOO_LARGE)
    if policy.is_review_observed(attempt.reviewed_as or attempt.topic, attempt.reader_id or event.agent_id):
        return only_observe(review, content)
    return review


def _review_within_budget(ctx: OutputsContext, event: Output, content: bytes, attempt: Attempt) -> Review:
    if is_in_doubt(ctx, event.job_id, attempt):
        return UNREAD_REVIEW
    control, background = ctx.control, _describe_background(ctx, event, attempt)
    args = content, attempt.reviewed_as or attempt.topic, control.tenant, background
    read = CompiledPolicy.review_step_output if is_step(event, attempt) else CompiledPolicy.review_output
    try:
        return control.read_within_budget(lambda: read(control.policy, *args), lambda: control.build_task(read, *args))
    except Unread:
        return UNREAD_REVIEW


def _describe_background(ctx: OutputsContext, event: Output, attempt: Attempt) -> Background:
    """Return what scanners have found, and whose records the output may have. Raises KeyErased."""
    user = get_user(attempt)
    key = get_lookup_key(ctx.control.keys, get_release_key_id(event.output)) if attempt.customer_tag else b""
    customer = Customer(user.id if user.is_authenticated else None, attempt.customer_tag, key)
    keys = get_own_action(ctx, attempt).customer_keys
    return Background(scanned=attempt.scanned or (), customer_keys=keys, customer=customer)


def hold_if_breached(review: Review, breached: list[str]) -> Review:
    """Turn a review into a quarantine if the attempt broke a constraint, whatever the output contains."""
    if not breached:
        return review
    names = ", ".join(f"`{name}`" for name in dict.fromkeys(breached))
    return _hold(review, BREACH, f"the attempt broke {names}")


def _hold(review: Review, rule: str, reason: str) -> Review:
    held_detail = RedactionDetail(field=ROOT, reason=reason, action=HELD)
    if review.decision == "QUARANTINE":
        details = (held_detail, *review.details)
        redacted, redacted_details = review.redacted, review.redacted_details
    else:  # what review would have released becomes the redacted form, which people may release
        details = (held_detail,)
        redacted, redacted_details = review.document, review.details
    return msgspec.structs.replace(
        review,
        decision="QUARANTINE",
        rule=rule,
        details=details,
        document=None,
        redacted=redacted,
        redacted_details=redacted_details,
        reason=reason,
    )


def _get_event_id(ctx: OutputsContext, event: Output) -> str:
    return f"{ctx.key}/{event.job_id}/{ctx.state.seq}"


def _choose_salts(ctx: OutputsContext, event: Output, worker_salt: bytes) -> tuple[bytes, bytes]:
    """Return the salts for the envelopes of the raw output and of its redacted form.

    The second salt is a one-way function of the first. If readers of a redacted result knew the
    raw output's salt, they could guess the removed values and test each guess against the output's hash.
    """
    event_id = _get_event_id(ctx, event).encode()
    return worker_salt, hashlib.sha256(b"redacted/" + event_id + worker_salt).digest()[:SALT_BYTES]


def _seal_output(ctx: OutputsContext, event: Output, content: bytes, salt: bytes, key_id: str | None = None) -> Sealed:
    """Seal content, by default under the job's key. Running the step again gives the same bytes."""
    key_id = get_release_key_id(event.output) if key_id is None else key_id
    return ctx.control.keys.seal(content, salt, key_id, _get_event_id(ctx, event))


def get_release_key_id(output: Sealed) -> str:
    """Return the id of the job's own key, under which an output is released."""
    return output.key_id if output.algorithm == NONE else to_release_key_id(output.key_id)


def is_unreviewed(output: Sealed) -> bool:
    """Return whether an output is encrypted with a key that the job's agent cannot get."""
    return get_release_key_id(output) != output.key_id


def get_quarantine_key_id(event: Output, request: str) -> str:
    """Return the id of the key for a held output. People who may read the job do not have this key."""
    if event.output.algorithm == NONE:
        return ""
    return quarantine_key(parse_key_id(get_release_key_id(event.output)), request).text


def request_id(event: Output) -> str:
    """Return the id of the approval request for an output, if it is held."""
    return derive_id("request", "output", event.grant_id, event.output_hash)
