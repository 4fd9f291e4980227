"""Record who has logged in at the OIDC provider, as enrolled web UIs report it. Pure.

A person's groups at the provider can make them a reviewer without being listed in the policy. Logins and verdicts
arrive on the same topic, so the log shows which groups a person had at each verdict:

    LoginChecked   Ana is in the group `finance`
    Verdict        counts, if that group serves the request's queue
    LoginChecked   Ana is no longer in that group
    Verdict        is refused

The web UI, the key service and oversight need the logins too, but may not read verdicts. The desk therefore signs each
accepted login and copies it to `approval.logins`.
"""

from __future__ import annotations

import hashlib
import zlib
from typing import Final

import msgspec

from sluicegate.processors.base.context import DEFAULT_DESK
from sluicegate.processors.desk.eligibility import Fault
from sluicegate.processors.desk.resolve import refuse, verify_signer
from sluicegate.processors.desk.state import DeskContext
from sluicegate.schemas.events import LoginAccepted, LoginChecked
from sluicegate.schemas.ids import derive_id
from sluicegate.streams.contract.topics import LOGINS
from sluicegate.streams.control.logins import open_names, select_recent_logins
from sluicegate.streams.keys.identity import AHEAD_MAX_MS, KEY_ID, MEMBER_SEPARATOR

LOGINS_MAX: Final = 10_000
"""The limit on stored logins. Logins from revoked web UIs do not count, because an attacker may have forged them."""
LOGIN_BYTES_MAX: Final = 8_192
BUCKETS: Final = 256
"""How many state entries hold the logins. The store cannot list its entries, and a single one would be too large."""


class Bucket(msgspec.Struct):
    """The latest login of each OIDC subject that hashes to this bucket."""

    logins: dict[str, LoginAccepted] = {}


def apply_logins(ctx: DeskContext) -> None:
    """Add the stored OIDC logins to ``ctx.control``, so that the step also knows people not listed in the policy."""
    if ctx.state.logins_digest:
        ctx.control = ctx.control.with_logins(ctx.state.logins_digest, lambda: _read_logins(ctx).values())


def on_login(ctx: DeskContext, event: LoginChecked) -> None:
    """Accept what a web UI reports about a person; it replaces their earlier login."""
    principal, code, message = verify_signer(
        ctx, event, DEFAULT_DESK, "web", "only a web UI can report logins", "a login"
    )
    key_id = None if principal is None else principal.key_id
    if code is not None:
        refuse(ctx, "login", event.login_id, code, message, None, key_id, authenticated=principal is not None)
        return
    member_id = dict(ctx.record.headers)[KEY_ID].decode().partition(MEMBER_SEPARATOR)[2]
    stored = _read_logins(ctx)
    logins = select_recent_logins(stored.values(), ctx.at_ms)
    if (fault := _find_fault(ctx, event, member_id, logins)) is not None:
        refuse(ctx, "login", event.login_id, *fault, None, key_id)
        return
    logins[event.subject] = login = ctx.journal(
        LoginAccepted,
        login_id=event.login_id,
        issuer=event.issuer,
        subject=event.subject,
        names=event.names,
        groups=event.groups,
        checked_at_ms=event.checked_at_ms,
        member_id=member_id,
        valid_from_ms=min(event.checked_at_ms, ctx.record.timestamp_ms),
    )
    dropped_subjects = stored.keys() - logins.keys()
    changed_buckets = {_bucket_name(subject) for subject in (event.subject, *dropped_subjects)}
    for name in sorted(changed_buckets):
        bucket_logins = {subject: existing for subject, existing in logins.items() if _bucket_name(subject) == name}
        ctx.put(name, Bucket(bucket_logins))
    ctx.state.logins_digest = hashlib.sha256(ctx.state.logins_digest + ctx.codec.encode(login)).digest()
    ctx.send(LOGINS, ctx.key, login, derive_id("login", ctx.key, login.seq))


def _find_fault(
    ctx: DeskContext, event: LoginChecked, member_id: str, logins: dict[str, LoginAccepted]
) -> Fault | None:
    """Return why a login that a web UI has signed does not count, or None."""
    members = ctx.control.state.members
    web_host = members.get(member_id)
    known = logins.get(event.subject)
    if web_host is None or not ctx.control.policy.can_report_logins(member_id, web_host.name, event.issuer):
        return "wrong_signer", "this web UI may not report logins at this provider; list it in `reviewers.yaml`"
    if len(ctx.record.value) > LOGIN_BYTES_MAX or not event.subject:
        return "malformed", f"a login needs a subject, and has at most {LOGIN_BYTES_MAX} bytes"
    if not ctx.control.read_sealed(can_open_names, ctx, event):  # without aliases, self-approval goes undetected
        return "malformed", "the names in this login cannot be decrypted; enrol the web UI again"
    if event.checked_at_ms > ctx.record.timestamp_ms + AHEAD_MAX_MS:
        return "ahead", "this login is from the future; correct the clock of the web UI's host"
    if known is not None and event.checked_at_ms <= known.checked_at_ms:  # a replay must not restore a lost group
        return "repeated", "this login is not newer than the last one of this person"
    revoked = {key for key, member in members.items() if not member.is_valid_at(None)}
    if known is None and sum(login.member_id not in revoked for login in logins.values()) >= LOGINS_MAX:
        return "too_many_logins", f"{LOGINS_MAX} people have logged in within 30 days; map fewer groups"
    return None


def can_open_names(ctx: DeskContext, event: LoginChecked) -> bool:
    """Return whether the names in a login can be decrypted."""
    return open_names(ctx.control.names_key, event.names) is not None


def _bucket_name(subject: str) -> str:
    return f"logins/{zlib.crc32(subject.encode()) % BUCKETS}"


def _read_logins(ctx: DeskContext) -> dict[str, LoginAccepted]:
    buckets = (ctx.get(f"logins/{number}", Bucket) or Bucket() for number in range(BUCKETS))
    return {subject: login for bucket in buckets for subject, login in bucket.logins.items()}
