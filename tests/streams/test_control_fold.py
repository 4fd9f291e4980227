"""Stops and revocations in the control state: what they cover, for how long, and that every process agrees."""

from __future__ import annotations

import random
from typing import Any

import pytest

from sluicegate.schemas.events import Command
from sluicegate.streams.contract.topics import COMMANDS
from sluicegate.streams.control import recent_ids
from sluicegate.streams.control import scopes as control_scopes
from sluicegate.streams.control.scopes import (
    BREAK_GLASS_MAX,
    REVOCATIONS_MAX,
    REVOCATIONS_RETENTION_MS,
    STOPS_MAX,
    STOPS_RETENTION_MS,
    Revocation,
    Stop,
    add_stop,
    compact_revocations,
    prune_stops,
)
from sluicegate.streams.control.terms import SnapshotTerms
from tests.support.effort import scale_tries
from tests.support.worlds.control_log_world import (
    JOB,
    OLGA,
    PEOPLE,
    REX,
    ControlLog,
    digest_of,
    documents_of,
    persons,
    snapshot_name,
)

HOUR_MS = 3_600_000


@pytest.fixture
def log() -> ControlLog:
    return ControlLog()


# --- stop


def test_a_stop_pauses_its_scope_until_it_is_resumed(log: ControlLog) -> None:
    """Nothing new starts in a stopped scope; a resume of the scope lets it go on."""
    log.send_command("stop", "agent:deployer")
    assert log.state.find_pause(*JOB) == "agent:deployer"
    log.send_command("resume", "agent:deployer")
    assert log.state.find_pause(*JOB) is None


def test_a_stop_covers_what_was_started_before_it_and_nothing_after(log: ControlLog) -> None:
    """An attempt that starts after the stop is not affected by it."""
    log.send_command("pause", "agent:other")
    started_under = log.state.offset
    command_id = log.send_command("stop", "tag:prod", reason="drill")
    stops = log.state.find_stops_after(started_under, *JOB)
    assert [(stop.command_id, stop.scope, stop.reason, stop.by) for stop in stops] == [
        (command_id, "tag:prod", "drill", OLGA.key_id)
    ]
    assert log.state.find_stops_after(log.state.offset, *JOB) == ()


def test_a_stop_covers_only_its_scope(log: ControlLog) -> None:
    """Another agent's jobs run on."""
    log.send_command("stop", "agent:deployer")
    assert log.state.find_stops_after(-1, "other", *JOB[1:]) == ()


def test_every_stop_of_a_scope_is_kept(log: ControlLog) -> None:
    """A second stop does not replace the first, because each sender waits for its own answer."""
    first, second = log.send_command("stop"), log.send_command("stop")
    assert [stop.command_id for stop in log.state.find_stops_after(-1, *JOB)] == [first, second]


def test_stops_are_forgotten_by_later_commands_after_48_hours() -> None:
    """Exactly 48 hours of log time; the pause stays."""
    log = ControlLog()
    log.send_command("stop", "agent:deployer")
    log.advance(48)
    log.send_command("pause", "agent:x")
    assert len(log.state.stops) == 1
    log.now_ms += 1
    log.send_command("pause", "agent:y")
    assert not log.state.stops
    assert log.state.find_pause(*JOB) == "agent:deployer"


def test_no_stop_of_a_burst_is_dropped() -> None:
    """A worker may read them all at once. One too many is refused with an error, but its scope is still paused."""
    log = ControlLog()
    for number in range(STOPS_MAX):
        log.send_command("stop", f"job:deployer/j{number}")
    assert log.state.find_stops_after(-1, *JOB[:3], "j0") != ()
    log.send_command("stop", "agent:deployer")
    assert log.refused() == "too_many_stops"
    assert log.state.find_pause(*JOB) == log.state_without_bundles.find_pause(*JOB) == "agent:deployer"
    assert len(log.state.stops) == len(log.state_without_bundles.stops) == STOPS_MAX


@pytest.mark.parametrize(("scope", "kept"), [("everything", 1), ("job:deployer/j0", STOPS_MAX)])
def test_a_stop_that_covers_earlier_ones_replaces_them_at_the_limit(scope: str, kept: int) -> None:
    """So a stop of everything always works. It covers every attempt that the replaced stops covered."""
    stops = tuple(Stop(str(number), f"job:deployer/j{number}", number, 0, "", None) for number in range(STOPS_MAX))
    actual = add_stop(stops, Stop("last", scope, STOPS_MAX, 0, "", None))
    assert actual is not None
    assert (len(actual), actual[-1].command_id) == (kept, "last")
    assert prune_stops(actual, STOPS_RETENTION_MS) == actual


# --- snapshots


@pytest.mark.parametrize(
    "lie",
    [
        {"documents": "{}"},
        {"documents": documents_of("b")},
        {"digest": "0" * 64},
        {"digest": digest_of("a").upper()},
        {"name": "a:c0ffee"},
        {"name": digest_of("a")[:6]},
        {"name": f":{digest_of('a')[:6]}"},
    ],
)
def test_a_snapshot_is_what_its_digest_says(lie: dict[str, str]) -> None:
    """A mismatch is refused at publication and does not block the valid snapshot."""
    log = ControlLog()
    log.terms["a"] = SnapshotTerms()
    log.publish("a", **lie)
    assert log.state.last_snapshot is not None
    assert log.state.last_snapshot.code == log.state_without_bundles.last_snapshot.code == "bad_digest"  # type: ignore[union-attr]
    log.publish("a")
    log.activate("a")
    assert log.active == "a"


def test_another_version_of_the_name_does_not_block_the_true_one() -> None:
    """A snapshot with a wrong version cannot be activated. The correct name can still be published."""
    log = ControlLog()
    log.terms.update(
        a=SnapshotTerms(snapshot_name=snapshot_name("a")), lie=SnapshotTerms(snapshot_name=snapshot_name("a"))
    )
    lie = f"lie:{digest_of('a')[:6]}"
    log.publish("a", name=lie)
    log.activate("a", policy_snapshot=lie)
    assert log.refused() == "unusable_snapshot"
    log.publish("a")
    log.activate("a")
    assert (log.active, log.refused()) == ("a", None)
    log.publish("a")
    assert log.state.last_snapshot is not None
    assert log.state.last_snapshot.code == "repeated"


def test_an_activation_names_its_snapshot_by_name_and_digest() -> None:
    """A wrong name would mislead those who read the log or sign off."""
    log = ControlLog(a=SnapshotTerms(), b=SnapshotTerms())
    for given in (snapshot_name("b"), "a:000000", None):
        log.activate("a", policy_snapshot=given)
        assert (log.refused(), log.active) == ("unknown_snapshot", None)


def test_an_activation_names_what_it_replaces() -> None:
    """If two operators activate from the same state, the first wins and the second is refused as `stale_previous`."""
    log = ControlLog(a=SnapshotTerms(), b=SnapshotTerms(), c=SnapshotTerms())
    log.activate("a", previous=snapshot_name("b"))
    assert log.refused() == "stale_previous"
    log.activate("a")
    log.activate("b", previous=None)
    assert log.refused() == "stale_previous"
    log.activate("b")
    log.activate("c", previous=snapshot_name("a"))
    assert (log.refused(), log.active) == ("stale_previous", "b")


def test_nothing_is_activated_over_what_this_build_cannot_read() -> None:
    """The active bundle's sign-off requirements are unknown, so an activation could bypass them."""
    log = ControlLog(a=SnapshotTerms(), b=SnapshotTerms())
    log.activate("a")
    log.terms["a"] = None
    log.activate("b")
    assert (log.refused(), log.active) == ("unusable_active", "a")


# --- revoke


def test_a_revocation_voids_the_grants_before_it_and_no_later_ones(log: ControlLog) -> None:
    """The revocation names its command and its signer. Nothing is paused."""
    granted_under = log.state.offset
    command_id = log.send_command("revoke", "job:deployer/j1", reason="leaked")
    revocation = log.state.find_revocation(granted_under, *JOB)
    assert revocation is not None
    assert (revocation.command_id, revocation.by, revocation.reason) == (command_id, OLGA.key_id, "leaked")
    assert log.state.find_revocation(log.state.offset, *JOB) is None
    assert log.state.find_revocation(granted_under, *JOB[:3], "j2") is None
    assert log.state.find_pause(*JOB) is None


def test_a_resume_does_not_bring_a_revoked_grant_back(log: ControlLog) -> None:
    """A revocation is permanent."""
    log.send_command("revoke")
    log.send_command("resume")
    assert log.state.find_revocation(-1, *JOB) is not None


def _revocations(count: int) -> tuple[Revocation, ...]:
    return tuple(Revocation(str(number), "agent:x", number, number, "", None) for number in range(count))


def test_an_old_revocation_voids_more_and_never_less() -> None:
    """After 8 days its scope widens to everything, at the same offset, so every older grant is void."""
    young = compact_revocations(_revocations(2), REVOCATIONS_RETENTION_MS)
    old = compact_revocations(_revocations(2), REVOCATIONS_RETENTION_MS + 1)
    assert [revocation.scope for revocation in young] == ["agent:x", "agent:x"]
    assert [(revocation.scope, revocation.offset) for revocation in old] == [("everything", 0), ("agent:x", 1)]
    assert compact_revocations(old, REVOCATIONS_RETENTION_MS + 2)[0].offset == 1


def test_too_many_revocations_void_more_and_never_less() -> None:
    """The oldest are merged into one revocation of everything, which bounds their number."""
    kept = compact_revocations(_revocations(REVOCATIONS_MAX + 3), 0)
    assert (len(kept), kept[0].scope, kept[0].offset) == (REVOCATIONS_MAX + 1, "everything", 2)
    assert compact_revocations(_revocations(REVOCATIONS_MAX), 0)[0].scope == "agent:x"


# --- ids


def test_an_id_is_used_up_by_a_refused_command(log: ControlLog) -> None:
    """Readers that cannot tell whether an activation was accepted still agree that its id is used."""
    log.activate("nothing", command_id="once")
    assert log.refused() == "unknown_snapshot"
    log.send_command("pause", command_id="once")
    assert log.refused() == "repeated"
    assert log.state.pauses == log.state_without_bundles.pauses == ()


def test_a_replay_is_stale_before_its_id_is_forgotten(log: ControlLog) -> None:
    """A replayed pause is refused at any age, and old ids are evicted."""
    record = log.write(
        OLGA, COMMANDS, "everything", Command(command_id="p", kind="pause", scope="everything", by=OLGA.key_id)
    )
    for hours, code in ((23, "repeated"), (2, "stale"), (22.9, "stale"), (0.2, "stale")):
        log.advance(hours)
        log.append_copy(record)
        assert log.refused() == code
    assert log.state.recent_command_ids == ()


@pytest.mark.parametrize(("kind", "signer"), [("sign_off", OLGA), ("break_glass", OLGA), ("pause", PEOPLE["ken"])])
def test_each_kind_has_its_signers(kind: str, signer: Any) -> None:
    """Operators cannot send `sign_off` or `break_glass`. Reviewers can send no other command."""
    log = ControlLog(a=SnapshotTerms(persons=persons(ken=("boss",))))
    log.activate("a")
    log.send_command(kind, signer=signer, reason="x")
    assert log.refused() == "wrong_signer"


# --- readers that do not load bundles


def test_the_shortest_lease_of_all_activations_is_known_without_bundles() -> None:
    """A worker cannot tell which activation was accepted, so it sends heartbeats for the shortest lease of all."""
    log = ControlLog(a=SnapshotTerms(sign_off_people=1), bad=None)
    assert log.state_without_bundles.lease_sec == 30
    log.activate("a", settings='{"attempt_lease_sec":60}')
    assert (
        log.state_without_bundles.lease_sec,
        log.state_without_bundles.active,
        log.state_without_bundles.settings.attempt_lease_sec,
    ) == (60, None, 30)
    log.activate("a", settings='{"attempt_lease_sec":20}')
    assert (log.state.settings.attempt_lease_sec, log.state_without_bundles.lease_sec) == (60, 20)
    log.activate("bad", settings='{"attempt_lease_sec":90}')
    assert (log.state.lease_sec, log.state_without_bundles.lease_sec) == (20, 20)


KINDS = ("pause", "resume", "stop", "revoke", "activate", "sign_off", "break_glass", "wait")
SCOPES = ("everything", "agent:deployer", "tag:prod", "job:deployer/j1", "nonsense")
SIGNERS: dict[str, Any] = {"olga": OLGA, "rex": REX, "ken": PEOPLE["ken"], "rosa": PEOPLE["rosa"]}


@pytest.mark.parametrize("seed", range(scale_tries(300)))
def test_a_reader_without_bundles_has_the_same_pauses_stops_and_revocations(seed: int) -> None:
    """Random activations, sign-offs and refusals, with reused ids and gaps of days."""
    rng = random.Random(seed)
    people = persons(ken=("boss",), rosa=("boss",))
    terms = SnapshotTerms(sign_off_people=1, break_glass_role="boss", break_glass_sec_max=60, persons=people)
    log = ControlLog(a=terms, b=SnapshotTerms(persons=people), bad=None)
    for _ in range(25):
        kind = rng.choice(KINDS)
        if kind == "wait":
            log.advance(rng.choice((1, 13, 49)))
            continue
        proposed, named = log.state.proposed, rng.choice(("a", "b", "bad"))
        log.send_command(
            kind,
            rng.choice(SCOPES),
            rng.choice(list(SIGNERS.values())),
            command_id=f"id{rng.randrange(12)}",
            policy_digest=digest_of(named),
            policy_snapshot=snapshot_name(named),
            previous=None if log.state.active is None else log.state.active.name,
            ref=None if proposed is None else proposed.command_id,
            reason="why",
            until_ms=log.now_ms + 1000,
        )
        for field in ("offset", "at_ms", "pauses", "stops", "revocations", "shortest_lease_sec"):
            assert getattr(log.state, field) == getattr(log.state_without_bundles, field), field
        assert (
            log.state_without_bundles.active,
            log.state_without_bundles.proposed,
            log.state_without_bundles.break_glass_accesses,
        ) == (None, None, ())


def test_the_limits_are_named() -> None:
    """Everything has a limit with a name and a unit."""
    assert (STOPS_RETENTION_MS, recent_ids.KEPT_MS) == (48 * HOUR_MS, 48 * HOUR_MS)
    assert control_scopes.REVOCATIONS_RETENTION_MS == 91 * 24 * HOUR_MS
    assert BREAK_GLASS_MAX == 100


def test_states_share_their_recent_ids(log: ControlLog, monkeypatch: pytest.MonkeyPatch) -> None:
    """A command copies one chunk of ids at most, changes no earlier state, and each id expires at its own time."""
    monkeypatch.setattr(recent_ids, "CHUNK_IDS_MAX", 2)
    for number in range(5):
        before = log.state
        log.send_command("pause", command_id=f"id{number}")
        log.advance(1)
    assert [id(chunk) for chunk in log.state.recent_command_ids[:2]] == [
        id(chunk) for chunk in before.recent_command_ids
    ]
    assert [len(chunk) for chunk in before.recent_command_ids] == [2, 2]
    log.advance(45.5)
    log.send_command("pause", command_id="id3")
    assert (log.refused(), len(log.state.recent_command_ids)) == ("repeated", 2)
    log.send_command("pause", command_id="id2")
    assert log.refused() is None
