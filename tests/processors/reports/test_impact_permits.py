"""`policy impact` counts the questions that the gate asks, also where permits spare most of them."""

from __future__ import annotations

import random
from pathlib import Path

import pytest

from sluicegate.admin.recorded_runs import RecordedCall, RecordedRun
from sluicegate.admin.trace_impact import TraceJudge
from sluicegate.cli.output import Output
from sluicegate.cli.policy.impact_text import print_impact
from sluicegate.processors.reports.replay import (
    DENIED_BEFORE,
    ERASED,
    REQUIRED_TOPICS,
    UNKNOWN_FILES,
    compute_log_impact,
)
from sluicegate.schemas import events as ev
from tests.support.effort import scale_tries
from tests.support.worlds.permit_world import AGENT, WORKSPACE, PermitWorld, draft_coding_files, make_permit_world
from tests.support.worlds.world import CODEC


def confirm_calls(world: PermitWorld, count: int) -> PermitWorld:
    for number in range(count):
        if world.shell(f"shopctl status {number}", user_can_confirm=True, correlation_id="chat").asks == "user":
            world.answer("confirmed")
        world.complete()
    return world


def count_questions(world: PermitWorld, files: dict[str, str] | None = None) -> tuple[int, int]:
    """Return how many questions the report counts before and after."""
    policy = world.policy if files is None else PermitWorld(files).policy
    records = [record for record in world.records() if record.topic in REQUIRED_TOPICS]
    report = compute_log_impact(records, CODEC, policy, keys=world.keys)
    assert report.before is not None
    return report.before.held, report.after.held


def change_draft(old: str, new: str) -> dict[str, str]:
    files = {name: text.replace(old, new) for name, text in draft_coding_files().items()}
    assert files != draft_coding_files()
    return files


def test_one_confirmation_for_twenty_calls_is_one_question() -> None:
    """A reworded rule does not change that, while a smaller limit on permits does."""
    world = confirm_calls(PermitWorld(draft_coding_files()), 20)
    assert count_questions(world) == (1, 1)
    assert count_questions(world, change_draft(world.get_decision().reason, "Other words")) == (1, 1)
    assert count_questions(
        world, draft_coding_files() | {"bundle.yaml": "permits: { ask_once: true, uses_max: 4 }"}
    ) == (1, 4)


def test_the_report_shows_what_ask_once_changes() -> None:
    """People are assumed to take an offer that only the tried policy makes."""
    always = change_draft("ask_once: true", "ask_once: false")
    assert count_questions(confirm_calls(PermitWorld(draft_coding_files()), 5), always) == (1, 5)
    assert count_questions(confirm_calls(PermitWorld(always), 5), draft_coding_files()) == (5, 1)


def test_a_permit_outlives_the_erasure_of_its_job(tmp_path: Path) -> None:
    """The erased job is left out of the report, and the others still ask nobody."""
    world = confirm_calls(make_permit_world(tmp_path, draft_coding_files()), 3)
    world.erase("j1")
    assert count_questions(world) == (0, 0)


@pytest.mark.parametrize("erased", ["j1", "j2"])
def test_an_erased_try_still_counts_as_a_try(tmp_path: Path, erased: str) -> None:
    """The report used to say that an unchanged policy would no longer hold the third try."""
    again = 'rules: [{ id: again, match: { topics: ["*"], retry_count_above: 1 }, decision: require_approval }]'
    world = make_permit_world(tmp_path, draft_coding_files() | {"again.yaml": again})
    assert [world.shell("ls").asks == "nobody" for _ in range(3)] == [True, True, False]
    world.erase(erased)
    assert count_questions(world) == (1, 1)


def test_a_job_that_depends_on_the_files_of_an_erased_job_is_skipped(tmp_path: Path) -> None:
    """The report used to say that the script would run without a question. Other calls are still counted."""
    world = make_permit_world(tmp_path, draft_coding_files())
    for command in ("echo 'print(1)' > a.py", "python a.py", "ls"):
        world.shell(command, correlation_id="chat")
    assert count_questions(world) == (1, 1)
    world.erase("j1")
    report = compute_log_impact(world.records(), CODEC, world.policy, keys=world.keys)
    assert (report.intents, report.skipped) == (1, {ERASED: 1, UNKNOWN_FILES: 1})


def test_a_denial_lasts_as_long_as_the_tenants_settings_say() -> None:
    """With the default of 30 days, the denial would still make the second call wait."""
    world = PermitWorld(draft_coding_files(), idempotency_window_sec=3_600)
    world.shell("shopctl list")
    world.decide(world.job_id, "deny", "ken")
    world.log.advance(2 * 3_600_000)
    world.shell("shopctl list", correlation_id="elsewhere")
    world.remember()
    assert world.shell("shopctl list").asks == "nobody"
    assert count_questions(world) == (2, 2)


def test_the_repeat_of_a_denied_call_is_not_left_out_silently() -> None:
    """The report's numbers must add up to the number of jobs."""
    world = PermitWorld(draft_coding_files())
    for _ in range(2):
        world.shell("shopctl list", correlation_id="chat")
        world.decide("j1", "deny")
    assert compute_log_impact(world.records(), CODEC, world.policy).skipped == {DENIED_BEFORE: 1}


def test_no_share_is_printed_if_every_job_is_skipped(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Without keys, the report used to say that 0 % would be held."""
    world = confirm_calls(make_permit_world(tmp_path, draft_coding_files()), 1)
    print_impact(Output(False), compute_log_impact(world.records(), CODEC, world.policy))
    assert capsys.readouterr().out.endswith("so the impact is unknown\n")


def test_a_page_that_was_declined_asks_every_time_in_recorded_runs() -> None:
    """The gate no longer offers a denied target, and the report must not assume that it does."""
    world, command, asked = PermitWorld(draft_coding_files()), "curl https://wiki.shop.test/a", 0
    for number in range(4):
        asked += world.shell(command, user_can_confirm=True, correlation_id="chat").asks == "user"
        world.answer("confirmed" if number else "declined")
    calls = [RecordedCall(number, "Bash", {"command": command}, 0, is_rejected=not number) for number in range(4)]
    report = TraceJudge(world.policy, AGENT, "coding").judge_runs([RecordedRun("chat", WORKSPACE, calls=calls)])
    assert (asked, report.asked) == (4, 4)


COMMANDS = (
    "shopctl status",
    "shopctl stock",
    "curl https://a.test/x",
    "curl https://a.test/y",
    "ls > a.py",
    "python a.py",
)


@pytest.mark.parametrize("seed", range(scale_tries(30)))
def test_an_unchanged_policy_asks_as_the_gate_did_whatever_people_answer(seed: int) -> None:
    """This mixes targets, scripts, identical calls and open prompts, which the simulation's agents do not have."""
    world, dice = PermitWorld(draft_coding_files()), random.Random(seed)
    for _ in range(40):
        number, chat = dice.randrange(len(COMMANDS)), dice.choice(["one", "one", "two", None])
        decision = world.shell(COMMANDS[number], user_can_confirm=dice.random() < 0.5, correlation_id=chat)
        if decision.asks == "user":
            world.answer(dice.choice(["confirmed", "confirmed", "confirmed", "declined", "prompted", "nobody"]))
        if world.get_decision().asks == "reviewers":
            request = world.request(world.job_id)
            permit = dice.choice([request.permit, request.conversation_permit, request.conversation_permit, None])
            if dice.random() < 0.2:
                world.decide(world.job_id, "deny")
            else:
                world.decide(world.job_id, "approve", permit=permit)
        if world.is_granted() and dice.random() < 0.8:
            world.complete()
        if (given := world.events("agent.permits", ev.PermitGiven)) and dice.random() < 0.1:
            world.command_permit("revoke", dice.choice(given).permit_id, reason="no longer")
        world.advance(dice.choice([5, 5, 5, 5, 4_000]))
    decisions = world.events("job.decisions", ev.Decision)
    asked = sum(event.asks != "nobody" for event in decisions if event.seq == event.submission_seq)
    assert count_questions(world) == (asked, asked)
