"""Activation with sign-off by other people, and break-glass: every refusal and every limit."""

from __future__ import annotations

import pytest

from sluicegate.streams.control.fold import ACTIVATED_MAX
from sluicegate.streams.control.scopes import BREAK_GLASS_MAX
from sluicegate.streams.control.terms import Person, SnapshotTerms, list_possible_signers
from sluicegate.streams.keys.identity import Ed25519Signer, Ed25519Verifier
from tests.support.worlds.control_log_world import JOB, OLGA, PEOPLE, REX, ControlLog, digest_of, persons

PERSONS = persons(olga=("boss",), ken=("boss",), rosa=("boss", "incident-commander"), mia=())
ONE = SnapshotTerms(sign_off_people=1, sign_off_roles=("boss",), persons=PERSONS)
TWO = SnapshotTerms(sign_off_people=2, sign_off_roles=("boss",), persons=PERSONS)
FREE = SnapshotTerms(persons=PERSONS)
BREAK_GLASS_TERMS = SnapshotTerms(break_glass_role="incident-commander", break_glass_sec_max=60, persons=PERSONS)


def log_of(**terms: SnapshotTerms | None) -> ControlLog:
    """A log in which the first of these snapshots is active."""
    log = ControlLog(**terms)
    log.activate(next(iter(terms)))
    assert log.active == next(iter(terms))
    return log


# --- sign-off


def test_the_first_activation_needs_no_sign_off() -> None:
    """No earlier bundle lists people who could sign off."""
    assert log_of(a=TWO).last.code is None


def test_an_activation_waits_for_the_people_the_active_bundle_asks_for() -> None:
    """It is accepted as a proposal, and becomes active at the offset of the last required sign-off."""
    log = log_of(a=TWO, b=FREE)
    command_id = log.activate("b", settings='{"attempts_max":7}')
    assert (log.last.accepted, log.last.code, log.active) == (True, "awaiting_sign_off", "a")
    log.sign_off("ken", command_id, "b")
    assert (log.last.accepted, log.last.code, log.active) == (True, "awaiting_sign_off", "a")
    log.sign_off("rosa", command_id, "b")
    assert (log.last.accepted, log.last.code, log.active) == (True, None, "b")
    assert (log.state.settings.attempts_max, log.state.proposed) == (7, None)


def test_the_new_bundle_may_ask_for_more_people_than_the_active_one() -> None:
    """Both requirements apply, so a new bundle can neither weaken the active one's nor skip its own."""
    log = log_of(a=FREE, b=ONE)
    log.activate("b")
    assert log.active == "a"
    assert log.state.proposed is not None
    assert [need.people for need in log.state.proposed.needs] == [1]


def test_without_a_requirement_an_activation_takes_effect_at_once() -> None:
    """Neither the active nor the new bundle asks for anybody."""
    log = log_of(a=FREE, b=FREE)
    log.activate("b")
    assert (log.active, log.last.code) == ("b", None)


def test_the_roles_of_the_active_bundle_apply_when_both_ask_for_as_many() -> None:
    """The author of a new bundle cannot choose easier signers."""
    easy = SnapshotTerms(sign_off_people=1, sign_off_roles=(), persons=PERSONS)
    log = log_of(a=ONE, b=easy)
    log.sign_off("mia", log.activate("b"), "b")
    assert (log.refused(), log.active) == (None, "a")
    unasked = log_of(a=ONE, b=FREE)
    unasked.sign_off("mia", unasked.activate("b"), "b")
    assert (unasked.refused(), unasked.active) == ("role_missing", "a")


def test_more_people_are_no_substitute_for_the_role_that_was_asked_for() -> None:
    """What the active bundle asks for and what the new one asks for must both be met, each for itself."""
    active = SnapshotTerms(
        sign_off_people=1, sign_off_roles=("security",), persons=persons(ken=(), rosa=(), mia=("security",))
    )
    log = log_of(a=active, b=SnapshotTerms(sign_off_people=2, persons=PERSONS))
    command_id = log.activate("b")
    for person, now in (("ken", "a"), ("rosa", "a"), ("mia", "b")):
        log.sign_off(person, command_id, "b")
        assert (log.refused(), log.active) == (None, now)


def test_one_sign_off_counts_for_both_bundles() -> None:
    """A person who fits what both ask for is asked once."""
    log = log_of(a=ONE, b=SnapshotTerms(sign_off_people=1, persons=PERSONS))
    log.sign_off("ken", log.activate("b"), "b")
    assert log.active == "b"


def test_any_reviewer_can_sign_off_if_no_role_is_named() -> None:
    """No roles: everybody in `reviewers.yaml` with a key."""
    log = log_of(a=SnapshotTerms(sign_off_people=1, persons=PERSONS), b=FREE)
    log.sign_off("mia", log.activate("b"), "b")
    assert log.active == "b"


def test_an_operator_cannot_sign_off_their_own_activation() -> None:
    """`operator/olga` and `person/olga` are one person. She can sign off another operator's activation."""
    log = log_of(a=ONE, b=FREE)
    log.sign_off("olga", log.activate("b"), "b")
    assert (log.refused(), log.active) == ("own_activation", "a")
    log.sign_off("olga", log.activate("b", signer=REX), "b")
    assert log.active == "b"


def test_one_key_is_one_person_under_two_names() -> None:
    """The holder of one key cannot sign off twice."""
    both = {**persons(ken=("boss",)), "person/kim": persons(ken=("boss",))["person/ken"]}
    log = log_of(a=SnapshotTerms(sign_off_people=2, persons=both), b=FREE)
    kim = Ed25519Signer("person/kim", b"k" * 32)
    command_id = log.activate("b")
    log.sign_off("ken", command_id, "b")
    log.send_command("sign_off", signer=kim, ref=command_id, policy_digest=digest_of("b"))
    assert (log.refused(), log.active) == ("signed_before", "a")


def test_an_operator_cannot_sign_off_under_another_name_with_the_same_key() -> None:
    """`operator/olga` and `person/zoe` with one key are one signer."""
    zoe = Ed25519Signer("person/zoe", b"o" * 32)
    log = log_of(
        a=SnapshotTerms(sign_off_people=1, persons={zoe.key_id: Person(Ed25519Verifier(zoe.public()))}), b=FREE
    )
    log.send_command("sign_off", signer=zoe, ref=log.activate("b"), policy_digest=digest_of("b"))
    assert (log.refused(), log.active) == ("own_activation", "a")


def test_possible_signers_count_each_key_once_and_exclude_the_operator() -> None:
    """So a policy that could never be signed off is refused before it is published."""
    people = {**persons(olga=(), ken=()), "person/kim": persons(ken=())["person/ken"], **persons(rosa=())}
    able = list_possible_signers(SnapshotTerms(persons=people), OLGA.key_id, PEOPLE["rosa"].public())
    assert [person.verifier.public for person in able] == [PEOPLE["ken"].public()]


def test_one_person_counts_once() -> None:
    """A second sign-off by the same person is refused."""
    log = log_of(a=TWO, b=FREE)
    command_id = log.activate("b")
    log.sign_off("ken", command_id, "b")
    log.sign_off("ken", command_id, "b")
    assert (log.refused(), log.active) == ("signed_before", "a")


def test_a_newer_activation_takes_the_place_of_an_open_proposal() -> None:
    """Sign-offs for the old proposal do not count for the new one, even if the snapshot is the same."""
    log = log_of(a=ONE, b=FREE, c=FREE)
    old, new = log.activate("b"), log.activate("c")
    log.sign_off("ken", old, "b")
    assert log.refused() == "no_proposal"
    log.sign_off("ken", new, "b")
    assert log.refused() == "no_proposal"
    log.sign_off("ken", new, "c")
    assert log.active == "c"


def test_a_refused_activation_leaves_the_open_proposal() -> None:
    """The open proposal can still be signed off."""
    log = log_of(a=ONE, b=FREE, bad=None)
    command_id = log.activate("b")
    log.activate("bad")
    assert log.refused() == "unusable_snapshot"
    log.sign_off("ken", command_id, "b")
    assert log.active == "b"


@pytest.mark.parametrize(("ms_more", "active"), [(0, "b"), (1, "a")])
def test_a_proposal_counts_for_24_hours(ms_more: int, active: str) -> None:
    """The limit is exact and measured in log time."""
    log = log_of(a=ONE, b=FREE)
    command_id = log.activate("b")
    log.advance(24)
    log.now_ms += ms_more
    log.sign_off("ken", command_id, "b")
    assert log.active == active


def test_a_sign_off_without_a_proposal_is_refused() -> None:
    """There is no proposal, or it is another one."""
    log = log_of(a=ONE, b=FREE)
    log.sign_off("ken", "c0", "b")
    assert log.refused() == "no_proposal"


def test_a_person_listed_only_in_the_new_bundle_cannot_sign_off() -> None:
    """The people are those of the active bundle, or a bundle could bring its own signers."""
    log = log_of(a=SnapshotTerms(sign_off_people=1, persons=persons(ken=("boss",))), b=ONE)
    log.sign_off("rosa", log.activate("b"), "b")
    assert (log.refused(), log.active) == ("unknown_key", "a")


def test_a_rollback_needs_a_sign_off_too() -> None:
    """A rollback is an activation like any other; the former snapshots are known in their order."""
    log = log_of(a=FREE, b=ONE)
    log.sign_off("ken", log.activate("b"), "b")
    assert list(log.state.activated) == [digest_of("a"), digest_of("b")]
    command_id = log.activate("a")
    assert log.last.code == "awaiting_sign_off"
    log.sign_off("ken", command_id, "a")
    assert list(log.state.activated) == [digest_of(item) for item in "aba"]


def test_former_activations_are_bounded() -> None:
    """The latest are known; the same snapshot again is not counted twice."""
    log = log_of(a=FREE, b=FREE)
    log.activate("a")
    assert log.state.activated == (digest_of("a"),)
    for _ in range(ACTIVATED_MAX):
        log.activate("b")
        log.activate("a")
    assert len(log.state.activated) == ACTIVATED_MAX
    assert log.state.activated[-1] == digest_of("a")


# --- break-glass


def break_glass(
    log: ControlLog, person: str = "rosa", sec: int = 60, scope: str = "agent:deployer", reason: str = "fire"
) -> str:
    """Send a person's `break_glass` command that lasts `sec` seconds."""
    return log.send_command("break_glass", scope, PEOPLE[person], until_ms=log.now_ms + sec * 1000, reason=reason)


def test_break_glass_applies_to_its_scope_until_its_end() -> None:
    """It needs a person with the named role, and a reason."""
    log = log_of(a=BREAK_GLASS_TERMS)
    command_id = break_glass(log)
    actual = log.state.find_break_glass(log.now_ms, *JOB)
    assert actual is not None
    assert (actual.command_id, actual.by, actual.reason) == (command_id, "person/rosa", "fire")
    assert log.state.find_break_glass(actual.until_ms - 1, *JOB) is not None
    assert log.state.find_break_glass(actual.until_ms, *JOB) is None
    assert log.state.find_break_glass(log.now_ms, "other", *JOB[1:]) is None


@pytest.mark.parametrize(
    ("person", "sec", "reason", "code"),
    [
        ("ken", 60, "fire", "role_missing"),
        ("rosa", 60, "", "reason_missing"),
        ("rosa", 60, "  ", "reason_missing"),
        ("rosa", 0, "fire", "bad_until"),
        ("rosa", -1, "fire", "bad_until"),
        ("rosa", 61, "fire", "bad_until"),
        ("rosa", 1, "fire", None),
    ],
)
def test_a_break_glass_is_accepted_or_refused_with_a_code(person: str, sec: int, reason: str, code: str | None) -> None:
    """Role, reason and duration are each tested at their limit."""
    log = log_of(a=BREAK_GLASS_TERMS)
    break_glass(log, person, sec, reason=reason)
    assert log.refused() == code
    assert (len(log.state.break_glass_accesses) == 1) == (code is None)


def test_a_break_glass_without_an_end_is_refused() -> None:
    """It is always time-boxed."""
    log = log_of(a=BREAK_GLASS_TERMS)
    log.send_command("break_glass", signer=PEOPLE["rosa"], reason="fire")
    assert log.refused() == "bad_until"


def test_a_break_glass_scope_matches_only_the_actions_own_tags() -> None:
    """An agent can add any tag, so its tags must not decide what runs without approval."""
    log = log_of(a=BREAK_GLASS_TERMS)
    break_glass(log, scope="tag:hotfix")
    job = ("deployer", "job.deploy.prod", ("hotfix",), "j1")
    assert log.state.find_break_glass(log.now_ms, *job) is None
    assert log.state.find_break_glass(log.now_ms, *job, action_tags=("prod",)) is None
    assert log.state.find_break_glass(log.now_ms, *job, action_tags=("hotfix",)) is not None


def test_a_pause_of_an_added_tag_overrides_break_glass() -> None:
    """A pause also matches the tags that the agent added."""
    log = log_of(a=BREAK_GLASS_TERMS)
    break_glass(log, scope="tag:hotfix")
    log.send_command("pause", "tag:risky")
    assert log.state.find_break_glass(log.now_ms, "d", "job.x", ("hotfix", "risky"), "j1", ("hotfix",)) is None
    assert log.state.find_break_glass(log.now_ms, "d", "job.x", ("hotfix",), "j1", ("hotfix",)) is not None


def test_a_break_glass_for_a_job_id_is_refused() -> None:
    """The agent chooses its job ids, so it could give the announced id to any job."""
    log = log_of(a=BREAK_GLASS_TERMS)
    break_glass(log, scope="job:a/j1")
    assert (log.refused(), log.state.break_glass_accesses) == ("bad_scope", ())


def test_break_glass_is_refused_if_the_bundle_names_no_role() -> None:
    """It is also refused before any bundle is active."""
    log = log_of(a=FREE)
    break_glass(log)
    assert log.refused() == "no_break_glass"
    before = ControlLog()
    break_glass(before)
    assert before.refused() == "unknown_key"


@pytest.mark.parametrize("kind", ["pause", "stop"])
def test_a_pause_overrides_break_glass(kind: str) -> None:
    """Their order does not matter. After the resume, break-glass applies again until its end."""
    log = log_of(a=BREAK_GLASS_TERMS)
    break_glass(log, sec=60)
    log.send_command(kind, "tag:prod")
    assert log.state.find_break_glass(log.now_ms, *JOB) is None
    log.send_command("resume", "tag:prod")
    assert log.state.find_break_glass(log.now_ms, *JOB) is not None


def test_a_revocation_ends_break_glass_within_the_revoked_scope() -> None:
    """An earlier revocation does not, so a new `break_glass` works."""
    log = log_of(a=BREAK_GLASS_TERMS)
    break_glass(log, scope="everything")
    log.send_command("revoke", "agent:deployer")
    assert log.state.find_break_glass(log.now_ms, *JOB) is None
    assert log.state.find_break_glass(log.now_ms, "other", *JOB[1:]) is not None
    break_glass(log)
    assert log.state.find_break_glass(log.now_ms, *JOB) is not None


@pytest.mark.parametrize(("scope", "left"), [("agent:deployer", 0), ("everything", 0), ("tag:prod", 1)])
def test_a_break_glass_whose_whole_scope_is_revoked_is_removed(scope: str, left: int) -> None:
    """The state does not list an access that no longer allows anything."""
    log = log_of(a=BREAK_GLASS_TERMS)
    break_glass(log)
    log.send_command("revoke", scope)
    assert len(log.state.break_glass_accesses) == left


def test_a_break_glass_ends_when_its_sender_loses_the_right() -> None:
    """A bundle that names another role, or takes the person out, ends it."""
    log = log_of(a=BREAK_GLASS_TERMS, b=BREAK_GLASS_TERMS, c=FREE)
    break_glass(log)
    log.activate("b")
    assert len(log.state.break_glass_accesses) == 1
    log.activate("c")
    assert not log.state.break_glass_accesses


def test_expired_break_glass_accesses_are_dropped_and_open_ones_limited() -> None:
    """More than `BREAK_GLASS_MAX` are refused, because nobody could keep track of them."""
    log = log_of(a=BREAK_GLASS_TERMS)
    for _ in range(BREAK_GLASS_MAX):
        break_glass(log)
    assert log.refused() is None
    break_glass(log)
    assert log.refused() == "too_many_open"
    log.now_ms += 60_000
    log.send_command("pause", "agent:x", signer=OLGA)
    assert not log.state.break_glass_accesses
