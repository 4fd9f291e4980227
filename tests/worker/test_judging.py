from __future__ import annotations

from typing import Any

import pytest

from sluicegate.grants.decision import Judgement, Lapse, Refuse, Start, Wait, judge_grant
from sluicegate.schemas.errors import KeyErased
from sluicegate.schemas.events import Sealed
from sluicegate.schemas.payload import wrap_unencrypted
from sluicegate.schemas.sealing import NoKeyring
from tests.support.worlds.clients_events import grant


def judged(
    now_ms: int = 5_000, seen: Any = (), paused: str | None = None, revoked: str | None = None, **overrides: Any
) -> Judgement:
    return judge_grant(grant(**overrides), now_ms, seen, paused, tenant="default", pool="default", revoked=revoked)


def test_valid_grant_starts_with_payload_and_constraints() -> None:
    """A grant that is intact, in time, new and not paused starts, with the exact arguments that were judged."""
    assert judged(constraints='{"rows_max":5}') == Start({"n": 1}, {"rows_max": 5})


@pytest.mark.parametrize(
    "altered",
    [
        {"payload": wrap_unencrypted(b'{"n":2}', b"s" * 16)},
        {"topic": "job.delete"},
        {"agent_id": "b"},
        {"risk_tags": ["safe"]},
        {"job_hash": "0" * 64},
    ],
)
def test_altered_grant_runs_nothing(altered: dict[str, Any]) -> None:
    """Arguments, topic, agent or tags that changed after the judgement are refused as `grant_altered`."""
    actual = judged(**altered)
    assert isinstance(actual, Refuse)
    assert actual.code == "grant_altered"


def test_payload_of_an_unknown_envelope_runs_nothing() -> None:
    """A payload that cannot be decrypted cannot be checked, so the grant is refused."""
    actual = judged(payload=Sealed(algorithm="rot13", key_id="", nonce=b"", content=b"x" * 40))
    assert isinstance(actual, Refuse)
    assert actual.code == "grant_unreadable"


def test_erased_payload_revokes_its_grant() -> None:
    """Nobody can run what was erased: the job ends as one that was revoked, not as one whose grant was bad."""

    class Erased(NoKeyring):
        def open(self, sealed: Sealed) -> tuple[bytes, bytes]:
            raise KeyErased("erased by olga")

    actual = judge_grant(grant(), 5_000, (), None, tenant="default", pool="default", keys=Erased())
    assert actual == Refuse("revoked", "payload erased: erased by olga")


def test_grant_seen_before_is_refused() -> None:
    """One grant starts one attempt: the same grant again is refused, even after its time."""
    actual = judged(now_ms=99_999, seen={"g1"})
    assert isinstance(actual, Refuse)
    assert actual.code == "grant_repeated"


@pytest.mark.parametrize("where", [{"pool": "other"}, {"tenant": "other"}])
def test_misrouted_grant_is_refused(where: dict[str, Any]) -> None:
    """A worker runs only what is granted to its pool and tenant."""
    actual = judged(**where)
    assert isinstance(actual, Refuse)
    assert actual.code == "grant_misrouted"


def test_grant_may_start_exactly_at_its_start_by_time() -> None:
    """A grant may start at its start-by time and not a millisecond later."""
    assert isinstance(judged(now_ms=10_000), Start)
    assert judged(now_ms=10_001) == Lapse()


def test_paused_scope_waits() -> None:
    """A grant of a paused scope is left where it is."""
    assert judged(paused="agent:a") == Wait("agent:a")


def test_paused_grant_lapses_in_its_time() -> None:
    """A pause does not prolong a grant: after its start-by time it lapses."""
    assert judged(now_ms=10_001, paused="everything") == Lapse()


@pytest.mark.parametrize("more", [{}, {"now_ms": 99_999}, {"paused": "everything"}])
def test_revoked_grant_is_refused(more: dict[str, Any]) -> None:
    """A revoked grant is refused as `revoked`, even if its scope is paused or its start-by time has passed."""
    assert judged(revoked="`operator/olga` revoked `agent:a`", **more) == Refuse(
        "revoked", "`operator/olga` revoked `agent:a`"
    )


@pytest.mark.parametrize("broken", ['{"n":1,"n":2}', "[NaN]", "{"])
def test_payload_that_is_no_strict_json_is_refused(broken: str) -> None:
    """A payload that two parsers could read in two ways runs nothing."""
    from sluicegate.schemas.payload import job_hash

    salt = b"s" * 16
    content = broken.encode()
    actual = judged(payload=wrap_unencrypted(content, salt), job_hash=job_hash(content, "job.read", "a", [], salt))
    assert isinstance(actual, Refuse)
    assert actual.code == "grant_unreadable"
