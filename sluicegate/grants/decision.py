"""Decide what a worker does with a grant: start the job, wait, let the grant lapse, or refuse it. Pure.

These checks make sure that a worker runs exactly the job that the gate judged, only once, and in time. `judge_grant`
returns the result of the first row that applies:

    the grant is for another tenant or pool                 Refuse("grant_misrouted")
    payload, topic, agent or tags do not match the hash     Refuse("grant_altered")
    this worker has taken the grant before                  Refuse("grant_repeated")
    an operator has revoked the grant                       Refuse("revoked")
    the start-by time has passed                            Lapse()
    the job is in a paused scope                            Wait(scope)
    otherwise                                               Start(payload, constraints)

The hash can be checked only after the payload is decrypted. While the key is unavailable, the grant waits. If the key
was erased, the grant counts as revoked. The caller checks the grant's signature, with `authority.py`.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Container, Mapping
from typing import Any, Final, Protocol

import msgspec

from sluicegate.grants.lookups import open_facts
from sluicegate.schemas.errors import BadPayload, KeyErased, SealingError, Unavailable
from sluicegate.schemas.events import Grant
from sluicegate.schemas.payload import job_hash, parse_strict
from sluicegate.schemas.sealing import Keyring, NoKeyring
from sluicegate.streams.control.scopes import Revocation, Stop
from sluicegate.streams.keys.members import Member
from sluicegate.streams.keys.request import KeyRefused

REVOKED: Final = "revoked"
"""The error code for a revoked grant: nothing ran."""


class WorkerControl(Protocol):
    """The part of the control state that a worker needs. `ControlState` implements and documents these members."""

    @property
    def offset(self) -> int: ...

    @property
    def lease_sec(self) -> int: ...

    @property
    def members(self) -> Mapping[str, Member]: ...

    @property
    def renewals_ms(self) -> tuple[int, ...]: ...

    def find_pause(
        self, agent_id: str, topic: str, tags: Collection[str], job_id: str, earlier_agents: Collection[str] = ()
    ) -> str | None: ...

    def find_revocation(
        self,
        control_offset: int,
        agent_id: str,
        topic: str,
        tags: Collection[str],
        job_id: str,
        earlier_agents: Collection[str] = (),
    ) -> Revocation | None: ...

    def find_stops_after(
        self,
        control_offset: int,
        agent_id: str,
        topic: str,
        tags: Collection[str],
        job_id: str,
        earlier_agents: Collection[str] = (),
    ) -> tuple[Stop, ...]: ...


class EnforcedLimits(msgspec.Struct, frozen=True):
    """The limits that the worker enforces for a job. A limit is None if the grant does not set it.

    Attributes:
        runtime_sec_max: The constraint `max_runtime_sec`.
        output_bytes_max: The constraint `max_output_bytes`.
        network: The entries of `network_allowlist`.
        budget: The amounts that the handler may spend, by constraint.
        credential_set: The name of the handler's credentials. It is empty for the default set.
        by_handler: The constraints that only the handler itself checks.
    """

    runtime_sec_max: float | None = None
    output_bytes_max: int | None = None
    network: tuple[str, ...] | None = None
    budget: Mapping[str, int | float | None] = {}
    credential_set: str = ""
    by_handler: tuple[str, ...] = ()


class Start(msgspec.Struct, frozen=True):
    """Run the job with this payload and these constraints. ``facts`` are the looked-up facts of its decision."""

    payload: Any
    constraints: dict[str, Any]
    limits: EnforcedLimits = EnforcedLimits()
    facts: dict[str, Any] = {}


class Wait(msgspec.Struct, frozen=True):
    """The job cannot start now, so the worker tries again until the grant lapses.

    Either the job's scope is paused, or its encryption key is unavailable, or the worker has no free slot.
    """

    why: str


class Lapse(msgspec.Struct, frozen=True):
    """The start-by time has passed, so nothing runs."""


class Refuse(msgspec.Struct, frozen=True):
    """The grant is invalid, so nothing runs. The reason is recorded."""

    code: str
    message: str


Judgement = Start | Wait | Lapse | Refuse


def judge_grant(
    grant: Grant,
    now_ms: int,
    seen: Container[str],
    paused: str | None,
    *,
    tenant: str,
    pool: str,
    keys: Keyring | None = None,
    revoked: str | None = None,
) -> Judgement:
    """Decide what to do with a grant at ``now_ms``.

    ``seen`` has the ids of the grants that this worker has taken. ``paused`` is the paused scope that contains the job,
    if any. ``revoked`` is a message that says who revoked the grant, if anybody did.

    An invalid or revoked grant is refused even if it would also lapse or wait, so that the log records the refusal.
    """
    if grant.tenant != tenant or grant.pool != pool:
        destination = f"tenant `{grant.tenant}`, pool `{grant.pool}`"
        return Refuse("grant_misrouted", f"the grant is for {destination}, not for tenant `{tenant}`, pool `{pool}`")
    try:
        content, salt = (keys or NoKeyring()).open(grant.payload)
        facts = open_facts(grant, keys or NoKeyring())
    except KeyErased as error:
        if grant.grant_id in seen:
            return _refuse_repeat(grant)
        return Refuse(REVOKED, f"payload erased: {error}")
    except (Unavailable, KeyRefused) as error:  # KeyRefused concerns this worker, not the grant
        return _judge_without_key(grant, now_ms, seen, revoked, str(error))
    except SealingError as error:
        return Refuse("grant_unreadable", f"cannot decrypt the payload: {error}")
    parsed = _verify_and_parse(grant, content, salt, seen)
    if isinstance(parsed, Refuse):
        return parsed
    if revoked is not None:
        return Refuse(REVOKED, revoked)
    if now_ms > grant.start_by_ms:
        return Lapse()
    if paused is not None:
        return Wait(paused)
    return Start(*parsed, facts=facts)


def _verify_and_parse(
    grant: Grant, content: bytes, salt: bytes, seen: Container[str]
) -> tuple[Any, dict[str, Any]] | Refuse:
    """Verify a grant's hash and return its parsed payload and constraints, or why it is refused."""
    if job_hash(content, grant.topic, grant.agent_id, grant.risk_tags, salt) != grant.job_hash:
        return Refuse("grant_altered", "payload, topic, agent or tags have changed since the decision")
    if grant.grant_id in seen:
        return _refuse_repeat(grant)
    try:
        payload, constraints = parse_strict(content), json.loads(grant.constraints)
    except (BadPayload, ValueError) as error:
        return Refuse("grant_unreadable", f"payload or constraints are not JSON: {error}")
    if not isinstance(constraints, dict):
        return Refuse("grant_unreadable", "the constraints are not a JSON object")
    return payload, constraints


def _refuse_repeat(grant: Grant) -> Refuse:
    return Refuse("grant_repeated", f"this worker has already run grant `{grant.grant_id}`")


def _judge_without_key(grant: Grant, now_ms: int, seen: Container[str], revoked: str | None, reason: str) -> Judgement:
    """Decide about a grant whose encryption key is unavailable: normally it waits until it lapses."""
    if grant.grant_id in seen:
        return _refuse_repeat(grant)
    if revoked is not None:
        return Refuse(REVOKED, revoked)
    return Lapse() if now_ms > grant.start_by_ms else Wait(reason)


RUNTIME: Final = "max_runtime_sec"
OUTPUT: Final = "max_output_bytes"
