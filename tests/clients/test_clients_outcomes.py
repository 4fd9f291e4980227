from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from sluicegate.clients.jobs.outcomes import Handle, JobFold
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.events import Event, Noted, NotWithdrawn
from tests.support.worlds.clients_events import (
    answered,
    closed,
    decision,
    journal,
    make_cause,
    questioned,
    refused,
    repeated,
    result,
)
from tests.support.worlds.world import World, policy_files

MINE = Handle(agent_id="a", job_id="j1", job_hash="h1", partition=0, offset=7, decisions_from=3, results_from=4)


def fold(*events: object, handle: Handle = MINE) -> JobFold:
    job_fold = JobFold(handle)
    for event in events:
        job_fold.apply(event)  # type: ignore[arg-type]  # any event at all
    return job_fold


def test_allowed_job_ends_with_its_result() -> None:
    """A job that ran ends with the handler's JSON, as review let it out."""
    outcome = fold(decision(), result()).outcome
    assert outcome is not None
    assert (outcome.outcome, outcome.value, outcome.succeeded) == ("succeeded", {"rows": 3}, True)


def test_result_read_before_its_decision_waits_for_it() -> None:
    """Two topics have no common order: a result counts once the gate is known to have taken this submission."""
    job_fold = fold(result())
    assert job_fold.outcome is None
    job_fold.apply(decision())
    assert job_fold.outcome is not None


def test_denied_by_policy_gives_the_reason() -> None:
    """A denial is an outcome with its reason, not an exception."""
    outcome = fold(decision("DENY")).outcome
    assert outcome is not None
    assert (outcome.outcome, outcome.reason, outcome.by) == ("denied", "rule says so", "policy")


def ended_in(world: World, job_id: str) -> str | None:
    job_fold = JobFold(Handle.of_job("deployer", job_id))
    for event in world.events("job.decisions", Event):
        job_fold.apply(event)
    return None if job_fold.outcome is None else job_fold.outcome.outcome


def test_only_an_enforced_denial_ends_the_job() -> None:
    """In mode `observe` a denial is recorded and the job goes on. That of another file counts all the same."""
    denies = "rules: [{id: %s, match: {topics: ['%s']}, decision: deny}]"
    files = {"new.yaml": "mode: observe\n" + denies % ("new", "*"), "old.yaml": denies % ("old", "job.hr.*")}
    world = World(policy_files(**files))
    world.submit("observed", "job.crm.read")
    world.submit("enforced", "job.hr.read")
    assert (ended_in(world, "observed"), ended_in(world, "enforced")) == (None, "denied")


def test_a_job_that_is_withdrawn_during_a_pause_ends() -> None:
    """It never gets a decision."""
    world = World()
    world.command("pause", "everything")
    world.submit("j1", "job.crm.read")
    world.withdraw("j1")
    assert ended_in(world, "j1") == "withdrawn"


@pytest.mark.parametrize("word", ["denied", "expired", "withdrawn", "lapsed", "unknown"])
def test_each_end_without_a_result_stays_what_it_is(word: str) -> None:
    """Denied, expired, withdrawn, lapsed and unknown are different answers: a time-out is never shown as a denial."""
    outcome = fold(decision("REQUIRE_APPROVAL", request_id="r1"), closed(word, reason="why", by="rosa")).outcome
    assert outcome is not None
    assert (outcome.outcome, outcome.reason, outcome.by) == (word, "why", "rosa")


def test_failed_handler_tells_its_error() -> None:
    """A handler that raised gives `failed`, with the kind of error and its message."""
    outcome = fold(decision(), result(b'{"error":{"type":"ValueError","message":"no"}}', succeeded=False)).outcome
    assert outcome is not None
    assert (outcome.outcome, outcome.reason) == ("failed", "ValueError: no")


def test_refusal_of_my_record_is_a_denial() -> None:
    """A submission that the gate refuses ends as denied, with the code."""
    outcome = fold(refused()).outcome
    assert outcome is not None
    assert (outcome.outcome, outcome.code) == ("denied", "id_reused")


@pytest.mark.parametrize("authenticated", [True, False])
def test_refusal_of_another_record_changes_nothing(authenticated: bool) -> None:
    """What somebody else writes under my job id, and the gate refuses, is not my job's end."""
    assert fold(refused(cause=make_cause(offset=8), authenticated=authenticated), decision()).outcome is None


def test_decision_of_other_content_is_not_mine() -> None:
    """A decision counts only for the content that was submitted here: its hash must be the same."""
    job_fold = fold(decision(job_hash="h2"), result())
    assert job_fold.judged is None
    assert job_fold.outcome is None


def test_repeat_gets_the_first_answer_and_looks_for_its_end() -> None:
    """A job sent again gets the first decision; the fold then asks for its end, which is earlier in the log."""
    job_fold = fold(replace(repeated("succeeded"), asks="user"))
    assert job_fold.judged is not None
    assert (job_fold.judged.again, job_fold.judged.asks) == (True, "user")
    assert job_fold.wants_closed
    job_fold.apply(closed("succeeded", cause=make_cause("job.results", 12), by="outputs"))
    assert job_fold.wanted_result == make_cause("job.results", 12)
    job_fold.apply(result())
    assert job_fold.outcome is not None
    assert job_fold.outcome.value == {"rows": 3}


def test_a_denied_job_that_is_sent_again_is_denied_at_once() -> None:
    """A denial by policy has no `Closed` event to look for."""
    job_fold = fold(replace(repeated("denied"), decision="DENY"))
    assert not job_fold.wants_closed
    assert job_fold.outcome is not None
    assert (job_fold.outcome.outcome, job_fold.outcome.by) == ("denied", "policy")


def test_a_handle_stays_with_its_own_submission() -> None:
    """Not with an earlier or a later one of the same id and content."""
    earlier = decision("DENY", cause=make_cause(offset=1), submission_seq=1)
    own = decision("REQUIRE_APPROVAL", seq=2, submission_seq=2, request_id="r1")
    later = decision("DENY", cause=make_cause(offset=9), seq=3, submission_seq=3)
    assert (fold(earlier).state, fold(earlier, own, later).state) == ("submitted", "waiting")


def test_end_whose_result_is_gone_is_still_an_end() -> None:
    """If the result is missing at its offset, the `Closed` event alone gives the outcome."""
    job_fold = fold(
        decision(), closed("failed", cause=make_cause("job.results", 12), by="outputs", reason="attempts used up")
    )
    assert job_fold.outcome is None
    job_fold.result_absent()
    assert job_fold.outcome is not None
    assert (job_fold.outcome.outcome, job_fold.outcome.reason) == ("failed", "attempts used up")


def test_quarantined_result_is_waited_for() -> None:
    """A result that review holds back is not the job's end while nobody has decided on it."""
    assert fold(decision(), result(None, safety="QUARANTINE")).outcome is None


def test_refused_withdrawal_is_recognized_by_its_offset() -> None:
    """A cancellation that the gate refuses is told apart from the job's own end."""
    job_fold = JobFold(MINE)
    job_fold.withdrawal_sent(0, 9)
    job_fold.apply(decision())
    job_fold.apply(refused(cause=make_cause(offset=9), subject="withdrawal", code="started", message="it runs"))
    assert job_fold.outcome is None
    assert job_fold.not_cancelled is not None
    assert job_fold.not_cancelled.code == "started"


def test_events_read_twice_change_nothing() -> None:
    """Reading again from an older offset gives the same outcome."""
    once, twice = fold(decision(), result()), fold(decision(), result(), decision(), result())
    assert once.outcome == twice.outcome


def test_later_judgement_replaces_the_first() -> None:
    """After an approval the gate judges again: the later decision is the job's."""
    job_fold = fold(decision("REQUIRE_APPROVAL", seq=1), decision("ALLOW_WITH_CONSTRAINTS", seq=5), decision(seq=1))
    assert job_fold.judged is not None
    assert job_fold.judged.decision == "ALLOW_WITH_CONSTRAINTS"


def test_handle_survives_as_text() -> None:
    """A handle is one word that another process can resume from."""
    assert Handle.parse(MINE.text) == MINE


def test_broken_handle_is_named() -> None:
    """Text that is no handle is an error that says so."""
    with pytest.raises(BadInput, match="not a job handle"):
        Handle.parse("abc")


def test_withdrawal_that_went_to_the_desk_is_not_refused() -> None:
    """While the desk closes the request a cancellation has no answer yet; one that came too late has."""
    note: dict[str, Any] = {"job_id": "j1", "agent_id": "a"}
    job_fold = JobFold(MINE)
    job_fold.withdrawal_sent(0, 9)
    job_fold.apply(Noted(**journal(make_cause(offset=9)), **note, kind="withdrawal", detail="passed to the desk"))
    assert job_fold.not_cancelled is None
    job_fold.withdrawal_sent(0, 10)
    job_fold.apply(NotWithdrawn(**journal(make_cause(offset=10)), **note, reason="too late: granted"))
    assert job_fold.not_cancelled is not None
    assert job_fold.not_cancelled.reason == "too late: granted"


def test_an_open_question_is_the_first_that_nobody_answered() -> None:
    """An answer or a later gate event closes a question. The order of reading does not matter."""
    asked = decision("REQUIRE_APPROVAL", request_id="r1")
    job_fold = fold(questioned("q2", 4), questioned("q1", 2), asked)
    assert job_fold.question is not None
    assert (job_fold.question.question_id, job_fold.question.text, job_fold.question.request_id) == (
        "q1",
        "why now?",
        "r1",
    )
    job_fold.apply(answered("q1"))
    job_fold.apply(questioned("q1", 2))
    assert job_fold.question is not None
    assert job_fold.question.question_id == "q2"
    assert fold(questioned(), decision(seq=3)).question is None
    assert fold(asked, questioned(), closed("denied")).question is None
