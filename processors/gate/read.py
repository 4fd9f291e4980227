"""The first stage: read a job's content into a `Reading`. Pure.

This is the only place where the gate looks at a job's payload or session. It does so in two functions:

    open_content   decrypts and validates the content, and applies a reviewer's edits
    read_content   finds all that the later stages need, with texts encrypted and identities hashed

For the command `rm -rf ~/mail`, the reading has the tag `delete`, an encrypted title, and the encrypted effect that a
reviewer is shown. The journal records the reading whole. `verify` calls the same two functions again, and uses the
recorded reading if the content is erased. To learn something new from content, add a field to `Reading` and fill it in
`build_reading`; `verify` then needs no change.

Reading changes no state, and does not depend on the agent's level or on the decision. So a job can wait between this
stage and the next one, and an expensive reading can be made in another process (`read_outside.py`).
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from sluicegate.policies.calls.effects import build_effects_title, select_shown
from sluicegate.policies.output.marks import has_mark
from sluicegate.policies.parsing.work import spend_on_json
from sluicegate.policies.rules.facts import DONE_BEFORE
from sluicegate.policies.rules.features import SHAPE_BINS, TARGET_BITS, hash_shape, hash_target
from sluicegate.policies.rules.lookups import LookedUp
from sluicegate.policies.snapshot.compile import CompiledPolicy
from sluicegate.policies.snapshot.reasons import asks_once, iter_scopes
from sluicegate.policies.snapshot.subject import (
    NO_SESSION,
    Findings,
    accept_session,
    find_place,
    inspect_payload,
    merge_tags,
)
from sluicegate.processors.base.chains import compute_call_hash, get_starter
from sluicegate.processors.base.context import ERASED_REASON, PAYLOAD_ERASED
from sluicegate.processors.gate.end_users import matches_signed_user, needs_signed_user_check
from sluicegate.processors.gate.facts import ReadingHistory, get_read_facts, to_recorded_facts
from sluicegate.processors.gate.state import GateContext
from sluicegate.schemas.codec import from_json
from sluicegate.schemas.errors import BadPayload, KeyErased, SealingError
from sluicegate.schemas.events import EditedPayload, Intent, Reading, Resolution, Scope, ScopeDuration, Sealed
from sluicegate.schemas.ids import WORKFLOW
from sluicegate.schemas.key_ids import parse_key_id
from sluicegate.schemas.paths import MISSING, read_path
from sluicegate.schemas.payload import (
    NONE,
    SALT_BYTES,
    edit_payload,
    hash_payload,
    job_hash,
    parse_strict,
    wrap_unencrypted,
)
from sluicegate.schemas.sealing import AES_256_GCM, Keyring, with_key_id
from sluicegate.schemas.session import Session
from sluicegate.schemas.signed_requests import INVALID_USER, peek_claim
from sluicegate.schemas.titles import Title, TitlePart, seal_title

DIGEST_CHARS: Final = 32
KEYED_FIELDS: Final = ("retry_key", "action_hash", "scopes", "file_marks")
"""The fields of a reading that only a holder of the agents' master key can compute."""
DETECTED_FIELDS: Final = ("tags", "findings", "has_redaction_mark", "scopes", "file_marks", "effects")
"""The fields of a reading that depend on the version of the detectors."""


class Content(NamedTuple):
    """A job's decrypted content. ``session`` has only the part that the gate accepts."""

    intent: Intent
    payload: Any
    session: Session = NO_SESSION
    is_edited: bool = False
    """Whether ``intent`` is the result of edits that were applied in this step."""
    text: bytes = b""
    """The payload as JSON."""
    message: str = ""
    """The user's words, whoever has reported them, if a rule tests them. They can only make a decision stricter."""
    looked_up: LookedUp | None = None
    """What the job's lookup and scanners have answered; None until they have been asked."""


class Unreadable(NamedTuple):
    """Why a job's content cannot be used, as the code and the message of a refusal."""

    code: str
    message: str


ERASED: Final = Unreadable(PAYLOAD_ERASED, ERASED_REASON)


def open_content(ctx: GateContext, intent: Intent, approval: Resolution | None = None) -> Content | Unreadable:
    """Decrypt and validate a job's content, with the edits of ``approval`` if it has any."""
    is_edited = False
    try:
        if approval is not None and approval.edits is not None:
            edited = apply_edits(ctx, intent, approval, approval.edits)
            if isinstance(edited, str):
                return Unreadable("malformed", edited)
            intent, is_edited = edited, True
        text, salt = ctx.control.keys.open(intent.payload)
        payload = parse_strict(text)
        session = _open_session(ctx, intent)
        message = _open_message(ctx, intent)
        if needs_signed_user_check(ctx, intent):
            signed_request = _decrypt_session(ctx, intent).signed_request
            if not matches_signed_user(ctx, intent, signed_request):
                return Unreadable("malformed", INVALID_USER)
    except KeyErased:
        return ERASED
    except (SealingError, BadPayload) as error:
        return Unreadable("malformed", str(error))
    if job_hash(text, intent.topic, intent.agent_id, intent.risk_tags, salt) != intent.job_hash:
        fault = "the job hash does not match payload, topic, agent, tags and salt; compute it again"
        return Unreadable("hash_mismatch", fault)
    return Content(intent, payload, session, is_edited, text, message)


def _open_message(ctx: GateContext, intent: Intent) -> str:
    if not ctx.control.policy.list_message_tags(intent.topic):
        return ""
    claimed = _decrypt_session(ctx, intent)
    return f"{claimed.request}\n{peek_claim(claimed.signed_request, 'request') or ''}"


def _open_session(ctx: GateContext, intent: Intent) -> Session:
    """Return the accepted part of an intent's session; `NO_SESSION` if it is unreadable or not needed.

    Raises KeyErased.
    """
    action = ctx.control.policy.get_action(intent.topic)
    if intent.session is None or not (action.reads_arguments or action.text_facts or action.trusts_front_end):
        return NO_SESSION
    return accept_session(ctx.control.policy, intent, _decrypt_session(ctx, intent), ctx.at_ms)


def _decrypt_session(ctx: GateContext, intent: Intent) -> Session:
    if intent.session is None:
        return NO_SESSION
    try:
        return from_json(ctx.control.keys.open(intent.session)[0], Session)
    except KeyErased:
        raise
    except (SealingError, msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return NO_SESSION


def hash_call(ctx: GateContext, content: Content) -> str:
    """Return the keyed hash that an agent's identical calls share, including those of the runs that it has started."""
    return hash_call_as(ctx, content, (get_starter(content.intent) or content.intent).agent_id)


def hash_call_as(ctx: GateContext, content: Content, agent_id: str) -> str:
    """Return the `call_hash` that a job would have if this agent had submitted it."""
    intent = content.intent
    action = ctx.control.policy.get_action(intent.topic)
    folder = find_place(action, content.session).cwd if action.effects or action.text_facts else None
    return compute_call_hash(ctx, agent_id, intent.topic, content.payload, folder)


def apply_edits(ctx: GateContext, intent: Intent, event: Resolution, edits: Sealed) -> Intent | str:
    """Apply encrypted edits to an intent's payload. Return the new intent, or a message that says why they fail.

    The desk has checked that the rules allow edits of these paths, but it cannot read the values. Raises KeyErased.
    """
    try:
        if edits.algorithm == AES_256_GCM and parse_key_id(edits.key_id).request:  # the gate never gets this key
            return "the approved edits are encrypted with the key of a held output"
        values = parse_strict(ctx.control.keys.open(edits)[0])
    except KeyErased:
        raise
    except (SealingError, BadPayload) as error:
        return f"the approved edits cannot be read: {error}"
    if not isinstance(values, dict) or sorted(values) != event.edited:
        return "the approved edits are not the ones that the desk checked"
    edited = edit_payload(*ctx.control.keys.open(intent.payload), values, event.request_id)
    if isinstance(edited, str):
        return edited
    content, new_salt = edited
    if event.edited_sha256 not in (None, hash_payload(content, new_salt)):
        return "the approved edits do not give the payload that the reviewer signed"
    if len(content) > ctx.control.settings.payload_bytes_max:
        return f"the edited payload has {len(content)} bytes, limit {ctx.control.settings.payload_bytes_max}"
    digest = job_hash(content, intent.topic, intent.agent_id, intent.risk_tags, new_salt)
    sealed = ctx.control.keys.seal(content, new_salt, intent.payload.key_id, event.request_id)
    return replace(intent, payload=sealed, job_hash=digest)


def read_content(history: ReadingHistory, keys: Keyring, content: Content) -> Reading | Unreadable:
    """Return the reading of a job's content; `ERASED` if its key was erased since the content was opened."""
    spend_on_json(content.text)
    try:
        return build_reading(history, keys, content, inspect_content(history, content))
    except KeyErased:
        return ERASED


def inspect_content(history: ReadingHistory, content: Content) -> Findings:
    """Return the facts, tags and effects of a job, given the files that its conversation has written."""
    intent = content.intent
    has_file_mark = history.build_mark_test(intent)
    return inspect_payload(
        history.policy,
        intent.topic,
        intent.agent_id,
        content.payload,
        content.session,
        has_file_mark,
        looked_up=content.looked_up,
        message=content.message,
        tenant=intent.tenant,
    )


def build_reading(history: ReadingHistory, keys: Keyring, content: Content, findings: Findings) -> Reading:
    """Return the findings as the journal records them, with all else that the content decides. Raises KeyErased."""
    policy, intent, payload = history.policy, content.intent, content.payload
    action = policy.get_action(intent.topic)
    reading = Reading(
        facts=to_recorded_facts(findings.facts, action),
        tags=[*findings.tags],
        findings=[*findings.outbound],
        customer_tag="" if content.looked_up is None else content.looked_up.customer_tag,
        schema_violation=findings.schema_violation,
        references=action.read_references(payload),
        scopes=[*_iter_scopes(history, keys, content, findings)],
    )
    # Workflows are exempt: they pass on what their author chose, and have no model that could avoid a mark.
    if not action.only_reads and not intent.agent_id.startswith(WORKFLOW):
        reading.has_redaction_mark = has_mark(payload, history.get_mark_contexts)
    counts_retries = "retry_count" in policy.used_facts
    finds_duplicates = DONE_BEFORE in policy.get_cross_agent_facts(intent.topic)
    identity = action.hash_retry_identity(intent.topic, payload) if counts_retries or finds_duplicates else ""
    if counts_retries:
        reading.retry_key = history.hash_text(f"retry {intent.agent_id} {identity}")[:DIGEST_CHARS]
    if finds_duplicates:
        reading.action_hash = history.hash_text(identity)
    if "anomaly_score" in policy.used_facts:
        # These hashes have no key, so the log gets only the few bits that the score uses.
        target = MISSING if action.target is None else read_path(payload, action.target)
        target_hash = None if target is MISSING else hash_target(target)
        reading.shape_bin = hash_shape(payload) % SHAPE_BINS
        reading.target_bin = None if target_hash is None else target_hash % 2**TARGET_BITS
    if intent.correlation_id and action.effects:
        reading.file_marks = history.hash_file_marks(intent, findings.effects)

    title = None if action.title is None else action.title.render(payload)
    if title is None and action.effects:
        title = build_effects_title(findings.effects)
    if title is not None:
        reading.title = seal_title(title, keys, get_key_id(intent))
    if findings.effects:
        shown = msgspec.json.encode(select_shown(findings.effects))
        reading.effects = _seal_like_payload(keys, intent, shown)
    if action.trusts_front_end and content.session.request and _may_ask(policy, intent, findings):
        trusted = json.dumps({"request": content.session.request})
        reading.signed_session = _seal_like_payload(keys, intent, trusted.encode())
    if content.is_edited:
        reading.edited = EditedPayload(payload=intent.payload, job_hash=intent.job_hash)
    return reading


def get_key_id(intent: Intent) -> str:
    """Return the id of a job's key; empty if the job is not encrypted."""
    return "" if intent.payload.algorithm == NONE else intent.payload.key_id


def _seal_like_payload(keys: Keyring, intent: Intent, text: bytes) -> Sealed:
    salt, key_id = bytes(SALT_BYTES), get_key_id(intent)
    return keys.seal(text, salt, key_id, intent.job_id) if key_id else wrap_unencrypted(text, salt)


def _may_ask(policy: CompiledPolicy, intent: Intent, findings: Findings) -> bool:
    tags = merge_tags(policy.get_action(intent.topic), (*intent.risk_tags, *findings.tags))
    return policy.may_ask(intent.topic, tags)


def _iter_scopes(history: ReadingHistory, keys: Keyring, content: Content, findings: Findings) -> Iterator[Scope]:
    """Yield what permits can name in a job. Most jobs match no rule that asks, so they need no scopes."""
    policy, intent = history.policy, content.intent
    if not _may_ask(policy, intent, findings):
        return
    durations: list[ScopeDuration] = ["time"]
    if intent.correlation_id is not None and asks_once(policy, intent.topic):
        durations.append("conversation")
    for lasts in durations:
        for tag, found in iter_scopes(policy, intent.topic, findings, content.payload, lasts):
            digests = [history.hash_text(f"permit {intent.agent_id} {key}")[:DIGEST_CHARS] for key in found.keys]
            subject = _seal_like_payload(keys, intent, found.subject.encode())
            yield Scope(tag=tag, kind=found.kind, lasts=lasts, digests=digests, subject=subject)


def disclose_subject(keys: Keyring, scope: Scope) -> Sealed | None:
    """Encrypt the subject of an offered scope like a title, so that reviewers can read it while a permit lasts.

    Every reviewer has the key of titles, so the subjects in a reading do not use it. Return None if the key is gone.
    """
    if scope.subject is None:
        return None
    try:
        text = keys.open(scope.subject)[0].decode()
        return seal_title(Title((TitlePart(text, quoted=True),)), keys, scope.subject.key_id)
    except SealingError:
        return None


def restrict_reading(policy: CompiledPolicy, content: Content, reading: Reading) -> Reading:
    """Return a reading from elsewhere without what no content of this job could have given.

    The result has only the facts that the action declares and the tags that it can derive, and its envelopes name the
    job's own key. An honest reading comes back unchanged. The payload in ``content`` is not used.
    """
    intent = content.intent
    action, key_id = policy.get_action(intent.topic), get_key_id(intent)
    edited = EditedPayload(payload=intent.payload, job_hash=intent.job_hash)
    return replace(
        reading,
        facts=to_recorded_facts(get_read_facts(policy, intent.topic, reading), action),
        tags=sorted(policy.list_derivable_tags(intent.topic).intersection(reading.tags)),
        findings=reading.findings if action.outbound else [],
        customer_tag=reading.customer_tag if action.names_customer else "",
        schema_violation=None if action.payload_schema is None else reading.schema_violation,
        scopes=[replace(scope, subject=with_key_id(scope.subject, key_id), rules=[]) for scope in reading.scopes],
        title=with_key_id(reading.title, key_id),
        effects=with_key_id(reading.effects, key_id),
        signed_session=with_key_id(reading.signed_session, key_id) if action.trusts_front_end else None,
        edited=edited if content.is_edited else None,
    )
