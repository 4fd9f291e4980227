"""Parsing and output of the `control` commands and of policy rollback, without a broker."""

from __future__ import annotations

import json
from typing import Any

import pytest

from sluicegate.admin.sign_off import require_proposal
from sluicegate.cli.main import run
from sluicegate.cli.operate.control import parse_duration_sec, state_to_dict
from sluicegate.cli.output import to_json
from sluicegate.cli.policy import activation as policy_activation
from sluicegate.clients.stops import RunningAttempt, StopFold
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.events import Ended, GrantRefused, Output, Progressed, Started, StopAnswered
from sluicegate.schemas.payload import SALT_BYTES, wrap_unencrypted
from sluicegate.streams.control.terms import SnapshotTerms
from tests.support.worlds.control_log_world import PEOPLE, ControlLog, digest_of, persons, snapshot_name

TERMS = SnapshotTerms(
    sign_off_people=1,
    break_glass_role="boss",
    break_glass_sec_max=60,
    persons=persons(ken=("boss",), rosa=("boss",)),
)


def ids(grant_id: str, agent_id: str = "a", job_id: str = "j") -> dict[str, Any]:
    return {"job_id": job_id, "agent_id": agent_id, "grant_id": grant_id, "attempt": 1, "worker_id": "w"}


def started(grant_id: str, **overrides: Any) -> Started:
    return Started(**ids(grant_id, **overrides), pool="default", job_hash="h", granted_seq=1)


def output(grant_id: str, **overrides: Any) -> Output:
    reply: dict[str, Any] = {
        "output": wrap_unencrypted(b"{}", bytes(SALT_BYTES)),
        "output_hash": "h",
        "output_size_bytes": 2,
    }
    return Output(**{**ids(grant_id), **overrides}, succeeded=True, **reply)


def answered(grant_id: str, word: Any, command_id: str = "c") -> StopAnswered:
    return StopAnswered(**ids(grant_id), command_id=command_id, answer=word)


@pytest.mark.parametrize(("text", "sec"), [("90s", 90), ("30m", 1800), ("1h", 3600), ("2d", 172_800)])
def test_a_duration_is_a_number_with_its_unit(text: str, sec: int) -> None:
    """Seconds, minutes, hours, days."""
    assert parse_duration_sec(text) == sec


@pytest.mark.parametrize("text", ["", "0m", "30", "1w", "-5m", "1.5h", "30m "])
def test_any_other_duration_is_refused(text: str) -> None:
    """The error says that the text is not a duration."""
    with pytest.raises(BadInput, match="is not a duration"):
        parse_duration_sec(text)


def test_every_running_attempt_of_the_scope_is_waited_for() -> None:
    """The wait lasts until the attempt answers or ends. A heartbeat reveals an attempt that started long ago."""
    fold = StopFold()
    fold.apply(Progressed(**ids("g1", job_id="j1")))
    fold.apply(started("g2", agent_id="b", job_id="j2"))
    assert [running_attempt.job_id for running_attempt in fold.build_report("c", "everything").silent] == ["j1", "j2"]
    assert fold.build_report("c", "agent:b").silent == [RunningAttempt("j2", "b", "w")]
    assert fold.build_report("c", "job:a/j1").silent == [RunningAttempt("j1", "a", "w")]
    assert fold.build_report("c", "agent:nobody").silent == []
    fold.apply(answered("g1", "unknown"))
    fold.apply(Ended(**ids("g2"), outcome="finished"))
    stop_report = fold.build_report("c", "everything")
    assert ([answer.answer for answer in stop_report.answers], stop_report.silent, stop_report.all_ended) == (
        ["unknown"],
        [],
        False,
    )


def test_an_output_ends_its_attempt_even_if_it_is_read_before_the_start() -> None:
    """The two are in different topics. An output of another worker ends nothing."""
    fold = StopFold()
    fold.apply(output("g1"))
    fold.apply(started("g1"))
    fold.apply(started("g2", job_id="j2"))
    fold.apply(output("g2", worker_id="w2"))
    assert [running_attempt.job_id for running_attempt in fold.build_report("c", "everything").silent] == ["j2"]
    fold.apply(output("g2"))
    assert fold.build_report("c", "everything").silent == []


def test_answers_to_another_command_do_not_count() -> None:
    """The sender of a stop waits for answers to its own command."""
    fold = StopFold()
    fold.apply(started("g1"))
    fold.apply(answered("g1", "stopped", "other"))
    stop_report = fold.build_report("c", "everything")
    assert (stop_report.answers, len(stop_report.silent), stop_report.all_ended) == ([], 1, False)


def test_an_attempt_that_may_be_outside_the_scope_is_listed_as_unclear() -> None:
    """A worker's records do not contain the topic or the tags of a running attempt."""
    fold = StopFold()
    fold.apply(started("g1"))
    stop_report = fold.build_report("c", "tag:prod")
    assert (stop_report.silent, len(stop_report.unclear), stop_report.all_ended) == ([], 1, False)


def test_only_the_worker_that_runs_an_attempt_answers_for_it() -> None:
    """Another worker's answer, end, or refusal of the same grant leaves it running and silent."""
    fold = StopFold()
    fold.apply(started("g1"))
    other = {**ids("g1"), "worker_id": "w2"}
    fold.apply(StopAnswered(**other, command_id="c", answer="stopped"))
    fold.apply(Ended(**other, outcome="finished"))
    fold.apply(Started(**other, pool="default", job_hash="h", granted_seq=1))
    fold.apply(GrantRefused(**other, granted_seq=1, code="grant_repeated", message="m"))
    fold.apply(GrantRefused(**ids("g1"), granted_seq=1, code="grant_repeated", message="m"))
    stop_report = fold.build_report("c", "everything")
    assert (stop_report.answers, stop_report.silent, stop_report.all_ended) == (
        [],
        [RunningAttempt("j", "a", "w")],
        False,
    )
    fold.apply(answered("g1", "stopped"))
    assert fold.build_report("c", "everything").all_ended


def test_an_answer_for_what_nobody_started_counts_for_nothing() -> None:
    """No record shows that this worker ran the attempt."""
    fold = StopFold()
    fold.apply(answered("g1", "stopped"))
    assert fold.build_report("c", "everything").answers == []


def test_break_glass_is_shown_first() -> None:
    """Pauses, stops, revocations and the proposal that awaits sign-off follow, in one JSON document."""
    log = ControlLog(a=TERMS, b=TERMS)
    log.activate("a")
    log.send_command("break_glass", "agent:x", PEOPLE["ken"], until_ms=log.now_ms + 1000, reason="fire")
    log.send_command("stop", "tag:prod")
    log.send_command("revoke", "job:a/j")
    log.activate("b")
    reply = {"previous": snapshot_name("a"), "difference": ["wider: all"]}
    shown = json.loads(to_json(state_to_dict(log.state, log.now_ms, reply)))
    assert list(shown)[:5] == ["break_glass", "paused", "stops", "revocations", "proposed"]
    assert [item["scope"] for item in shown["break_glass"]] == ["agent:x"]
    assert (shown["paused"], shown["stops"][0]["scope"], shown["revocations"][0]["scope"]) == (
        ["tag:prod"],
        "tag:prod",
        "job:a/j",
    )
    assert (shown["proposed"]["snapshot"], shown["policy_snapshot"]) == (snapshot_name("b"), snapshot_name("a"))
    assert shown["proposed"]["needs"] == [{"people": 1, "roles": []}]
    assert shown["proposed"]["difference"] == ["wider: all"]
    assert state_to_dict(log.state, log.now_ms + 1000, reply)["break_glass"] == []


def test_only_the_proposed_snapshot_can_be_signed_off() -> None:
    """The snapshot is given by its name or its digest."""
    log = ControlLog(a=TERMS, b=TERMS)
    log.activate("a")
    with pytest.raises(BadInput, match="is not proposed, and nothing else is"):
        require_proposal(log.state, "b")
    command_id = log.activate("b")
    assert require_proposal(log.state, snapshot_name("b")).command_id == command_id
    assert require_proposal(log.state, digest_of("b")).command_id == command_id
    with pytest.raises(BadInput, match="is not proposed; `b:"):
        require_proposal(log.state, "a")


def test_a_rollback_targets_a_previously_active_snapshot() -> None:
    """The target is the previous snapshot or a named earlier one, never the active one or one that was never active."""
    free = SnapshotTerms()
    log = ControlLog(a=free, b=free, c=free, d=free)
    with pytest.raises(BadInput, match="no policy is active"):
        policy_activation.find_rollback_target(log.state, "")
    log.activate("a")
    with pytest.raises(BadInput, match="there is no earlier snapshot"):
        policy_activation.find_rollback_target(log.state, "")
    log.activate("b")
    log.activate("c")
    assert policy_activation.find_rollback_target(log.state, "").name == snapshot_name("b")
    assert policy_activation.find_rollback_target(log.state, digest_of("a")).name == snapshot_name("a")
    for never in ("c", "d"):
        with pytest.raises(BadInput, match=r"was never active; earlier snapshots: `b:[0-9a-f]{6}`, `a:"):
            policy_activation.find_rollback_target(log.state, snapshot_name(never))


@pytest.mark.parametrize(
    "words",
    [
        ("control", "pause", "nonsense", "--stop-running"),
        ("control", "revoke", "topic:job.?"),
        ("control", "break-glass", "everything"),
        ("control", "break-glass", "everything", "--reason", " "),
        ("control", "break-glass", "everything", "--reason", "x", "--for", "soon", "--as", "rosa"),
    ],
)
def test_an_invalid_control_command_exits_with_2(words: tuple[str, ...], capsys: pytest.CaptureFixture[str]) -> None:
    """It is refused before anything is signed or a broker is contacted."""
    assert run(words) == 2
    assert capsys.readouterr().out == ""
