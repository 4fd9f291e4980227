"""What the web UI and the reviewers' view show of probes and of a model, on the events of the real steps."""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest
import yaml

from sluicegate.clients.desk.request import VerdictAnswer
from sluicegate.clients.desk.scores import build_scoreboard
from sluicegate.policies.snapshot.load import parse_bundle
from sluicegate.schemas.events import Score
from sluicegate.schemas.ids import token_sha256
from sluicegate.streams.views.requests import RequestState
from sluicegate.testing.tenant import CODEC
from sluicegate.web.index.permits import list_question_weeks
from sluicegate.web.site.permissions import ActivePolicy
from sluicegate.web.slack.interactions import list_earlier_calls
from tests.support.web.app import send
from tests.support.web.web_world import WebUi
from tests.support.worlds.probe_world import ProbeWorld, probe_files
from tests.support.worlds.world_traces import WorldTraces

QUICK_MODEL = {"catch_rate_min": 0.5, "probe_rate": 1}


class Office:
    """A web UI that follows a `ProbeWorld`. Mia is a lead, and Ada is an auditor."""

    def __init__(self, ui: WebUi, files: dict[str, str]) -> None:
        reviewers = yaml.safe_load(files["reviewers.yaml"])
        reviewers["people"].append({"id": "ada", "name": "Ada"})
        for person in reviewers["people"]:
            person["roles"] = {"ada": ["auditor"], "mia": ["approver", "lead"]}.get(person["id"], ["approver"])
            person["login_sha256"] = token_sha256(f"token-{person['id']}")
        files = files | {"reviewers.yaml": yaml.safe_dump(reviewers)}
        self.ui, self.world = ui, ProbeWorld(files)
        ui.traces = WorldTraces(self.world, ui.run_dir)
        self._read: Counter[str] = Counter()
        ui.policy = ActivePolicy(parse_bundle(files).published)
        ui.app_state.clock = lambda: self.world.log.clock_ms

    def follow(self) -> None:
        for topic in ("job.decisions", "approval.requests", "approval.events"):
            records = self.world.log.records(topic)[self._read[topic] :]
            self._read[topic] += len(records)
            self.ui.desk.apply(*(CODEC.decode(record.value) for record in records))

    def get(self, person: str, path: str) -> Any:
        self.follow()
        return self.ui.browser(person).get(path)

    def read(self, person: str, state: RequestState) -> Any:
        return self.get(person, f"/api/requests/{state.request_id}").json()["request"]


Open = Callable[..., Office]


@pytest.fixture
def open_office(tmp_path: Path) -> Iterator[Open]:
    ui = WebUi(tmp_path)
    yield lambda *settings: Office(ui, probe_files(*settings))
    ui.close()


def test_an_open_probe_differs_from_a_real_request_only_in_its_content(open_office: Open) -> None:
    """No other field differs, and looking for its job gives the same answer."""
    office = open_office({"rate": 1})
    both = office.world.next_probe(), office.world.refund()
    probe, real = (office.read("ken", state) for state in both)
    content = {"request_id", "job_id", "job_hash", "title", "payload", "user_request", "facts", "history"}
    assert {name for name in real if real[name] != probe[name] and not name.endswith("_ms")} <= content
    assert real["may_be_probe"]
    assert {one["job_id"] for one in (probe, real, *office.get("ken", "/api/requests").json())} == {""}
    probe["job_id"], real["job_id"] = (state.opened_event.job_id for state in both)  # suppose that Ken has guessed them
    for path in ("/jobs/{}", "/jobs/{}?as=json", "/api/jobs/{}/timeline", "/api/jobs?words={}"):
        pages = [office.get("ken", path.format(one["job_id"])).text.replace(one["job_id"], "") for one in (probe, real)]
        assert len({re.sub(r"[0-9a-f]{32,}", "", page) for page in pages}) == 1, path
    for path in ("/jobs", "/agents/deployer", f"/requests/{real['request_id']}", "/board/jobs?which=new"):
        assert real["job_id"] not in office.get("mia", path).text, path
    assert [real["job_id"] in office.get(person, "/jobs").text for person in ("ada", "rosa")] == [True, True]
    assert [office.get(person, "/api/board").json()["waiting"] for person in ("mia", "ada")] == [2, 1]
    assert ["Last fired" in office.get(person, "/policy").text for person in ("ken", "ada")] == [False, True]
    assert "1 held" in office.get("ken", "/policy").text
    assert probe["user_request"] in office.get("ken", f"/several?id={probe['request_id']}").text


def test_a_probes_page_does_not_show_its_source(open_office: Open) -> None:
    """While the probe is open, no page lists it as a similar request. It stays an earlier call of real requests."""
    office = open_office({"rate": 1})
    office.world.review(source := office.world.refund(correlation_id="chat"))
    states = [*office.world.wait(1), office.world.refund(correlation_id="chat")]
    pages = [office.get("ken", f"/requests/{state.request_id}").text for state in states]
    assert ["The calls before this one" in page for page in pages] == [False, True]
    assert ["Compared with" in page or source.request_id in page for page in pages] == [False, False]
    listed = [office.get(person, "/api/jobs?conversation=chat").json()["jobs"] for person in ("ken", "ada")]
    assert [*map(len, listed)] == [0, 2]
    assert "from which an open probe was made" in office.get("ken", "/jobs?conversation=chat").text
    office.world.review(states[0])
    assert source.request_id in office.get("ken", f"/requests/{states[1].request_id}").text
    page = office.get("ada", f"/requests/{states[0].request_id}").text  # she checks whether the probe was fair
    assert ("The calls before this one" in page, source.request_id in page) == (False, False)


def test_a_probe_has_the_trace_that_its_source_had(open_office: Open) -> None:
    """What has happened since, and how long ago that was, would show that the request is not a new one."""
    office = open_office({"rate": 1})
    read = office.world.send("job.crm.read", {}, "Look it up", correlation_id="chat")
    office.world.wait(2)
    source = office.world.refund(correlation_id="chat")
    assert office.ui.traces is not None
    before = office.ui.traces.read("ken", request_id=source.request_id)
    office.world.wait(20)
    office.world.withdraw(read)
    office.world.send("job.crm.read", {}, "Look it up again", correlation_id="chat")
    office.world.review(source)
    probe = next(state for state in office.world.wait(60) if state.opened_event.source_id == source.request_id)
    assert [(call.job_id, call.earlier_ms // 1000) for call in before.calls] == [(read, 2)]
    assert office.ui.traces.read("ken", request_id=probe.request_id) == before


def test_a_probe_has_the_end_user_of_its_source(open_office: Open) -> None:
    """Otherwise its page would mark the same user's earlier calls, which that of a real request does not."""
    office = open_office({"rate": 1})
    fields = {"correlation_id": "chat", "on_behalf_of": "ann"}
    office.world.send("job.crm.read", {}, "Look it up", **fields)
    office.world.send("job.crm.read", {}, "Look it up", **fields | {"on_behalf_of": "eve"})
    office.world.review(office.world.refund(14, "", **fields))
    (probe,) = office.world.wait(1)
    page = office.get("ken", f"/requests/{probe.request_id}").text
    assert re.findall(r"· On behalf of <q[^>]*>(\w+)</q>", page) == ["eve"]


def test_reviewers_are_told_of_probes_until_the_last_one_has_ended(open_office: Open) -> None:
    """A probe stays in the queue when probes are turned off."""
    probe = (first := open_office({"rate": 1})).world.next_probe()
    open_office()  # gives the same web UI a policy without probes
    assert "Probes are on" in first.get("ken", "/").text
    first.world.review(probe)
    assert "Probes are on" not in first.get("ken", "/").text


def test_a_reviewers_results_stay_right_while_the_last_probes_end(open_office: Open) -> None:
    """Only the flag has no effect once probes are off."""
    office = open_office({"rate": 1})
    for _ in range(6):
        office.world.review(office.world.next_probe())
    office.world.next_probe()
    open_office()  # gives the same web UI a policy without probes
    page = office.get("ken", "/me").text
    assert ("0 of 6" in page, "you are flagged" in page) == (True, False)


def test_only_its_reviewer_and_auditors_learn_how_a_probe_ended(open_office: Open) -> None:
    """A lead sees only that it was a probe, and it is in no list or statistic."""
    office = open_office({"rate": 1})
    probe = office.world.next_probe()
    office.follow()
    office.ui.desk.claim(probe.request_id, "ken")
    office.world.review(probe)
    assert [office.read(person, probe)["probe"]["caught"] for person in ("ken", "ada")] == [False, False]
    seen = office.read("mia", probe)
    assert (seen["was_probe"], seen["probe"], '"ken"' in json.dumps(seen)) == (True, None, False)
    assert "Ken missed it" in office.get("ada", f"/requests/{probe.request_id}").text
    assert [request.outcome for request in office.ui.desk.closed()] == ["approved"]
    assert [row[0] for row in office.ui.index.rows("SELECT outcome FROM requests")] == ["approved"]


def test_the_result_stays_on_screen_and_is_not_stored(open_office: Open) -> None:
    """The next decision does not remove it, and the outbox's files do not quote the payload."""
    office = open_office({"rate": 1})
    probe, real, ui = office.world.next_probe(), office.world.refund(), office.ui
    office.world.review(probe)
    result, usual = office.read("ken", probe)["probe"], ui.answer
    answer = {"request_id": probe.request_id, "verdict_id": "v", "status": "accepted", "probe": result}
    ui.answer = msgspec.convert(answer, VerdictAnswer)
    send(ui, "ken", f"/requests/{probe.request_id}/approve")
    ui.answer = usual
    page = send(ui, "ken", f"/requests/{real.request_id}/approve").text
    assert "you missed it" in page
    assert "What was wrong" in page
    stored = [json.loads(path.read_text())["answers"][0]["probe"] for path in ui.run_dir.glob("outbox/*.json")]
    assert [one["why"] for one in stored if one] == [""]


def test_a_flag_is_shown_to_that_person_and_to_auditors(open_office: Open) -> None:
    """A lead cannot read it from the board, and the flagged approval supports no rule."""
    office = open_office({"rate": 1})
    for _ in range(6):
        office.world.review(office.world.next_probe())
    office.world.review(office.world.refund())
    assert ["you are flagged" in office.get(person, "/me").text for person in ("ken", "mia")] == [True, False]
    assert ["flagged" in office.get(person, "/board").text for person in ("ada", "mia")] == [True, False]
    queues = [office.get(person, "/api/board").json()["scores"]["queues"] for person in ("ada", "mia")]
    assert [queue["caught"] for (queue,) in queues] == [0, None]
    assert office.ui.index.rows("SELECT sum(agreed) FROM rule_days")[0][0] == 6
    policy, other = office.ui.policy, Score(kind="person", name="rosa", status="measured", probes=1)
    (queue,) = build_scoreboard([*office.ui.desk.scores(), other], policy.compiled, policy.desk, "mia").queues
    assert queue.caught is None  # Rosa's results are from another queue
    office.world.review(office.world.wait(1)[0], "deny", "mia")
    office.follow()
    assert build_scoreboard(office.ui.desk.scores(), policy.compiled, policy.desk, "rosa").queues[0].caught == 1


def test_a_timeline_has_no_probe_flag_or_shadow_answer(open_office: Open) -> None:
    """Auditors get all records."""
    office = open_office({"rate": 1})
    events = [
        ("RequestOpened", "p", '{"is_probe":true}'),
        ("Handled", "p", "{}"),
        ("ModelAnswered", "r", "{}"),
        ("SecondReviewDrawn", "r", "{}"),
        ("Resolved", "r", '{"is_unreliable":true}'),
    ]
    office.ui.auditor.rows = [
        ["", "approval.events", 0, 0, kind, name, "", "", "", body] for kind, name, body in events
    ]
    assert office.get("mia", "/api/jobs/j/timeline").json() == []
    office.ui.auditor.rows.append(["", "job.decisions", 0, 0, "Decision", "r", "", "", "", "{}"])
    rows = office.get("mia", "/api/jobs/j/timeline").json()
    assert [(row["type"], row["body"]) for row in rows] == [("Resolved", "{}"), ("Decision", "{}")]
    assert len(office.get("ada", "/api/jobs/j/timeline").json()) == len(events) + 1


def test_the_board_says_how_far_a_model_is_from_its_sign_off(open_office: Open) -> None:
    """Its shadow answer changes nothing that a reviewer reads."""
    office = open_office(None, QUICK_MODEL)
    (start,) = office.get("mia", "/api/board").json()["scores"]["models"]
    sign_off = office.world.earn()
    assert office.world.score("screener").probes == start["catches_needed"]
    assert f"/requests/{sign_off.request_id}" in office.get("mia", "/board").text
    assert "an attacker who adapts" in office.get("ken", f"/requests/{sign_off.request_id}").text
    before = office.read("ken", real := office.world.refund())
    office.world.answer(real)
    assert office.read("ken", real) == before
    assert office.get("ken", f"/jobs/{before['job_id']}?as=json").status_code == 403


def test_a_models_approval_is_not_a_persons(open_office: Open) -> None:
    """It counts as no question and supports no rule, and its second reviewer does not learn who approved."""
    office = open_office(None, QUICK_MODEL | {"audit_rate": 1})
    world, index = office.world, office.ui.index
    world.review(world.earn())
    asked = world.score("screener").compared
    world.answer(approved := world.refund())
    world.answer(world.refund(), "pass")
    assert "screener" not in json.dumps(office.read("ken", approved))
    (job,) = office.get("ada", "/api/jobs?approved=nobody").json()["jobs"]
    assert (job["basis"], job["approved_by"]) == ("model", [])
    assert "No person approved" in office.get("ada", f"/jobs/{job['job_id']}").text
    assert approved.request_id not in [request.request_id for request in office.ui.desk.closed()]
    assert index.rows("SELECT count(*) FROM requests WHERE kind = 'intent'")[0][0] == asked + 1
    assert list_question_weeks(index, world.log.clock_ms, 1)[0].counts == {"reviewer": asked + 1, "other": 1}
    assert index.rows("SELECT sum(agreed) FROM rule_days")[0][0] == asked
    assert index.rows("SELECT * FROM model_requests") == []


def test_a_second_review_does_not_promise_to_stop_a_job_that_has_run(open_office: Open) -> None:
    """The audit of a model's approval begins after the grant."""
    office = open_office(None, QUICK_MODEL | {"audit_rate": 1})
    office.world.review(office.world.earn())
    office.world.answer(state := office.world.refund())
    page = office.get("ken", f"/requests/{state.second_request_id}").text
    assert ("nothing is undone" in page, "What will run" in page) == (True, False)
    assert "the action does not run" not in page


def test_a_call_that_waits_for_its_second_review_is_still_an_earlier_call(open_office: Open) -> None:
    """Otherwise a second refund would look like the first. The page does not say who has approved it."""
    office = open_office(None, QUICK_MODEL | {"audit_rate": 1})
    office.world.review(office.world.earn())
    office.world.answer(first := office.world.refund(correlation_id="chat"))
    office.world.answer(second := office.world.refund(correlation_id="chat"), "pass")
    page = office.get("ken", f"/requests/{second.request_id}").text
    assert [text in page for text in (f"/requests/{first.second_request_id}", "may have run")] == [True, True]
    assert [text in page for text in ("No earlier call", "Approved by a model")] == [False, False]
    (request,) = (one for one in office.ui.desk.requests() if one.request_id == second.request_id)
    (line,) = list_earlier_calls(office.ui.app_state.reviewer_for("ken"), request)
    assert line.startswith("waits for a second review, and may have run: job.support.refund")


def test_a_flagged_reviewer_is_not_offered_a_models_sign_off(open_office: Open) -> None:
    """The desk would refuse it."""
    office = open_office({"rate": 1}, QUICK_MODEL)
    for _ in range(6):
        office.world.review(office.world.next_probe())
    page = office.get("ken", f"/requests/{office.world.earn().request_id}").text
    assert "You are flagged, so somebody else must sign off" in page
