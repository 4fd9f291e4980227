"""What the pages say about logins, erased jobs, levels, rules, audits and permits is true and readable."""

from __future__ import annotations

import html
import re
from pathlib import Path
from typing import Any

import pytest

from sluicegate.policies.trust.sampling import FIRST_USE_STRATUM, PERMIT_STRATUM
from sluicegate.schemas.events import ApprovalRequest, Event, Permit, PermitGiven, Resolved, RuleRef, Scope
from sluicegate.schemas.payload import SALT_BYTES
from sluicegate.web.access.logins import create_link_code
from sluicegate.web.index.projections import TOPICS
from sluicegate.web.site.reason_text import describe_audit_reason
from sluicegate.web.site.track_record import parse_track_record
from sluicegate.web.site.ui_text import format_duration
from tests.bench.page.history import History
from tests.support.policies.audits import ALL
from tests.support.policies.autonomy import files, run
from tests.support.web.agent_scores import RICH
from tests.support.web.agents_world import level_changed
from tests.support.web.app import web_ui
from tests.support.web.web_world import WebUi, journal
from tests.support.worlds.erasure_world import make_erasure_world, make_quarantined_job, report_erased_requests
from tests.support.worlds.world import World

__all__ = ["web_ui"]

TRACK_RECORD = {
    "agent_id": "apprentice",
    "agent_version": "0.1",
    "level": 0,
    "level_asked_for": 1,
    "freed_jobs": 6,
    "freed_errors": 1,
    "denied_or_corrected": 0,
    "successes": 5,
    "errors": 1,
    "error_rate_95_percent": "0 to 0.521824",
    "labelled_correct": 5,
    "labelled_wrong": 1,
    "labelled_error_rate_at_most": "0.450720",
    "findings": {"correct": 2, "wrong": 1, "harmful": 0},
    "errors_found": [{"at_ms": 1, "job_id": "kb-7", "finding": "wrong", "error_class": "facts", "severity": "low"}],
}


def read(web_ui: WebUi, path: str) -> str:
    """Return a page as Ken reads it: without markup, with quotation marks, and without the folded exact text."""
    page = re.sub(r'(?s)<details class="exact">.*?</details>', "", web_ui.browser("ken").get(path).text)
    page = re.sub(r"<q\b[^>]*>", "“", page).replace("</q>", "”")
    return " ".join(html.unescape(re.sub(r"<[^>]+>", " ", page)).split())


def test_a_link_for_an_unknown_person_names_the_cause(web_ui: WebUi) -> None:
    """The page greets nobody, and does not blame `pages`, before or after the link is used."""
    code = create_link_code(web_ui.run_dir, "me", web_ui.app_state.clock())
    browser = web_ui.browser()
    for page in (browser.get(f"/login?code={code}").text, browser.post("/login", data={"code": code}).text):
        assert "“me”, who is not in the active policy" in page
        assert "Hello" not in page


def test_an_erased_job_says_that_its_held_output_was_withheld(web_ui: WebUi, tmp_path: Path) -> None:
    """The real steps withdraw the request and close the job as succeeded. The page needs no ClickHouse to say why."""
    world = make_erasure_world(tmp_path)
    make_quarantined_job(world)
    world.erase("j1")
    report_erased_requests(world)
    web_ui.index.apply(event for topic in TOPICS for event in world.events(topic, Event))
    page = read(web_ui, "/jobs/j1")
    assert "Request withdrawn because the job was erased" in page
    assert "This job was erased. Its output was withheld from the agent." in page


@pytest.mark.parametrize(("outcome", "is_withheld"), [("approved", False), ("denied", True), ("expired", True)])
def test_a_job_says_whether_its_held_output_was_withheld(web_ui: WebUi, outcome: Any, is_withheld: bool) -> None:
    """A destroyed or expired output never reaches the agent either, but its job was not erased."""
    events = History().job("held", scenario="quarantined", at_ms=web_ui.app_state.clock() - 3_600_000)
    (resolved,) = (event for event in events if isinstance(event, Resolved))
    resolved.outcome = outcome
    web_ui.desk.apply(*events)
    page = read(web_ui, "/jobs/held")
    assert ("output was withheld" in page, "erased" in page) == (is_withheld, False)


def test_a_promotion_quotes_only_what_the_person_wrote(web_ui: WebUi) -> None:
    """The gate's own reasons have no quotation marks."""
    web_ui.desk.ask("up", kind="level", agent_id="apprentice", job_id="")
    web_ui.desk.decide("up", "rosa", reason="five good articles in a row")
    web_ui.desk.apply(
        level_changed(1, "requested", 1, "5 successes", request_id="up"),
        level_changed(2, "promoted", 1, "signed off", by="person/rosa"),
        level_changed(3, "demoted", 0, "safety incident", by="person/ken"),
        level_changed(4, "set", 1, "it was a false alarm", by="person/rosa"),
    )
    page = read(web_ui, "/agents/apprentice")
    assert re.findall("“(.*?)”", page) == ["it was a false alarm", "five good articles in a row"]
    assert "safety incident" in page


@pytest.mark.parametrize(("agent", "who"), [("workflow/refund", "workflow"), ("deployer", "agent")])
def test_an_approval_that_the_submitter_asked_for_is_not_listed_as_a_rule(web_ui: WebUi, agent: str, who: str) -> None:
    """The policy has no rule `ask/ask`, so the page says who asked."""
    names = (("refunds", "large"), ("ask", "ask"))
    rules = [RuleRef(layer=layer, id=name, content_hash="c", decision="REQUIRE_APPROVAL") for layer, name in names]
    web_ui.desk.ask("r1", agent_id=agent, rules=rules)
    page = read(web_ui, "/requests/r1")
    assert "Rule refunds/large in policy" in page
    assert f"The {who} itself asked for an approval." in page
    assert "ask/ask" not in page


def test_similar_audit_samples_are_counted_by_their_findings(web_ui: WebUi) -> None:
    """Nobody approves or denies an audit sample."""
    for number, (outcome, choice) in enumerate([("approved", "correct")] * 2 + [("denied", "wrong")]):
        ids: dict[str, Any] = {"request_id": web_ui.desk.ask(f"a{number}", kind="audit"), "job_id": f"job-a{number}"}
        ending: dict[str, Any] = {"outcome": outcome, "choice": choice, "by": "mei"}
        web_ui.desk.apply(Resolved(**journal(web_ui.app_state.clock()), **ids, **ending, agent_id="deployer"))
    page = read(web_ui, f"/requests/{web_ui.desk.ask('open', kind='audit')}")
    assert "2 correct, 1 wrong, 0 harmful" in page
    assert re.findall(r"(\w+) · Mei", page) == ["Wrong", "Correct", "Correct"]


@pytest.mark.parametrize(
    ("reason", "expected"),
    [
        ("read: drawn with probability 0.01", "Selected at random. Jobs with the tag “read” have a chance of 1 %."),
        ("all: drawn with probability 0.0005", "Selected at random, with a chance of 0.05 %."),
        (f"{PERMIT_STRATUM}: drawn with probability 0.1", "Jobs that run under a permit have a chance of 10 %."),
        (f"{FIRST_USE_STRATUM}: drawn with probability 1", "first job that reaches a target under a permit"),
        ("money: required by a rule; its result is too large to show here: see job.results", "job. Its result is too"),
    ],
)
def test_the_reason_for_an_audit_is_a_plain_sentence(web_ui: WebUi, reason: str, expected: str) -> None:
    """The queue and the request's page say the same."""
    web_ui.desk.ask("a1", kind="audit", reason=f"audit in stratum {reason}")
    for page in (read(web_ui, "/?kind=audit"), read(web_ui, "/requests/a1")):
        assert expected in page
        assert "stratum" not in page


def test_a_track_record_has_labels_and_percentages(web_ui: WebUi) -> None:
    """The raw fields appear only in the exact text."""
    web_ui.desk.ask("up", TRACK_RECORD, kind="level", level=0)
    page = read(web_ui, "/requests/up")
    for text in ("between 0 % and 52.2 %", "at most 45.1 %", "2 correct, 1 wrong, 0 harmful", "“kb-7”"):
        assert text in page
    assert "error_rate" not in page


def test_what_the_real_gate_writes_is_understood() -> None:
    """Otherwise the pages would silently fall back to the raw texts."""
    world = World(files(**{"levels.yaml": RICH, "audit-policy.yaml": ALL}))
    for number in range(3):
        run(world, f"j{number}", "job.crm.read")
    requests = {request.kind: request for request in world.events("approval.requests", ApprovalRequest)}
    assert parse_track_record(requests["level"].payload.content[SALT_BYTES:].decode()) is not None
    assert "stratum" not in describe_audit_reason(requests["audit"].reason)


def test_a_track_record_with_an_unknown_field_is_shown_raw(web_ui: WebUi) -> None:
    """A newer gate may add a field, and the reviewer must still see it."""
    web_ui.desk.ask("up", {**TRACK_RECORD, "complaints": 3}, kind="level", level=0)
    assert "complaints" in read(web_ui, "/requests/up")


def test_a_permits_title_says_that_it_is_a_permit(web_ui: WebUi) -> None:
    """The words of a scope are only part of a sentence."""
    now_ms = web_ui.app_state.clock()
    stamp = journal(now_ms)
    stamp["number"] = stamp.pop("seq")
    stamp.update(agent_id="deployer", permit_id="p1", job_id="j1", topic="job.deploy.web", agent_version="1")
    scope = Scope(tag="", kind="tool", digests=["d"], rules=["r"])
    stamp.update(permit=Permit(uses_max=5, lasts_sec=60, scopes=[1]), offered_scopes=[scope], given_by=["ken"])
    web_ui.index.apply([PermitGiven(**stamp, since_control_offset=0, until_ms=now_ms + 60_000)])
    assert "Permit for any call of job.deploy.web" in read(web_ui, "/permits")


def test_a_longer_duration_never_reads_as_a_shorter_one() -> None:
    """For example, 100 seconds must not be `1 min` next to `99 s`."""
    unit_sec = {"s": 1, "min": 60, "h": 3_600, "days": 86_400}
    texts = [format_duration(sec).split() for sec in (*range(8_000), *range(8_000, 400_000, 600))]
    shown_sec = [int(count) * unit_sec[unit] for count, unit in texts]
    assert shown_sec == sorted(shown_sec)
