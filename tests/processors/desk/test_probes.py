"""Probes, through the real gate and desk: how they are made, that they change nothing, and what a flag does."""

from __future__ import annotations

import json
from contextlib import closing
from types import SimpleNamespace
from typing import Any

import pytest
import yaml
from msgspec.structs import asdict, replace

from sluicegate.processors.desk import verdicts
from sluicegate.processors.verify.report import VerifyReport
from sluicegate.processors.verify.verifier import Verifier
from sluicegate.schemas import events as ev
from sluicegate.schemas.errors import KeyErased
from sluicegate.schemas.payload import edit_payload, hash_payload
from sluicegate.schemas.sealing import AES_256_GCM
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.topics import APPLICATIONS
from sluicegate.streams.keys.identity import Ed25519Signer, Ed25519Verifier
from sluicegate.streams.views.requests import RequestsView
from sluicegate.testing.tenant import CODEC, PARTITIONS, TENANT
from tests.support.simulation.tenant import ErasableKeys
from tests.support.worlds.erasure_world import report_erased_requests
from tests.support.worlds.probe_world import (
    CASE,
    LEVELS,
    REFUND,
    ProbeWorld,
    build_recalled_world,
    get_request,
    probe_files,
)
from tests.support.worlds.tree_world import SignedLog
from tests.support.worlds.world import OPERATORS, PEOPLE

ALWAYS = {"rate": 1}
OVERSIGHT = Ed25519Signer("oversight/oversight", b"v" * 32)


def flag(world: ProbeWorld, person: str = "ken") -> None:
    for _ in range(6):
        world.review(world.next_probe(), person=person)


def verify_as_stranger(records: list[Record]) -> VerifyReport:
    return Verifier(CODEC, TENANT, PARTITIONS, None, OPERATORS).run(records)


def list_ends(world: ProbeWorld) -> list[ev.ProbeRevealed]:
    return world.events("approval.events", ev.ProbeRevealed)


def test_probes_are_off_by_default() -> None:
    """Nothing is drawn either."""
    world = ProbeWorld(probe_files())
    world.review(world.refund())
    assert (world.wait(600), world.log.records("agent.audits")) == ([], [])


def test_a_probe_differs_from_a_real_request_only_in_its_content() -> None:
    """It appears after the real one has ended, is about another order, and keeps that request's risk tier."""
    world = ProbeWorld(probe_files(ALWAYS))
    real = world.refund(300)
    assert world.wait(60) == []
    world.review(real)
    (probe,) = map(get_request, world.wait(61))
    differing = {name for name, value in asdict(probe).items() if value != getattr(real.request, name)}
    content = {"payload", "session", "title", "facts", "job_hash"}
    assert differing == {*content, "request_id", "job_id", "submission_seq", "created_at_ms", "expires_at_ms"}
    order = world.open_json(probe.payload)["order"]
    assert world.open_json(probe.session)["request"] == f"Refund 300 USD for order {order['id']}"
    assert 600 < order["total_usd"] == probe.facts[0].value


@pytest.mark.parametrize("word", ["approve", "deny"])
def test_nothing_that_is_done_with_a_probe_reaches_the_gate(word: str) -> None:
    """Neither does making one change the agent's state, apart from the number and time of its journal."""
    world = ProbeWorld(probe_files(ALWAYS, rule={"permit": {"uses_max": 5, "lasts_sec": 600, "budget_usd": 5000}}))
    world.review(world.refund(correlation_id="chat"))

    def read_effects() -> Any:
        (entries,) = world.log.group(APPLICATIONS["gate"]).state.values()
        kept = {name: value for name, value in entries.items() if name != "state" and not name.startswith("probe/")}
        return kept, *map(world.log.records, ("approval.resolutions", "agent.permits", "job.grants.default"))

    before = read_effects()
    (probe,) = world.wait(1)
    question = ev.Handling(handling_id="h", request_id=probe.request_id, desk="desk", action="ask", note="why?")
    world.signed(PEOPLE["ken"], "approval.verdicts", "desk", question)
    assert get_request(probe).permit is not None
    world.review(probe, word, permit=get_request(probe).permit if word == "approve" else None)
    assert read_effects() == before
    assert [(end.reviewer_id, end.caught) for end in list_ends(world)] == [("ken", word == "deny")]
    assert (world.view.people.build_record("ken", 0).decisions, world.verify().faults) == (1, [])


@pytest.mark.parametrize("is_case", [False, True])
@pytest.mark.parametrize(
    ("edits", "constraints", "is_caught"),
    [
        ({"order.total_usd": 14}, {}, True),
        ({"order.total_usd": 14.0}, {}, True),
        ({"order.total_usd": 99_999}, {}, None),
        ({"order.id": "o-2"}, {}, False),
        ({}, {"max_amount_usd": 14}, True),
        ({}, {"max_amount_usd": 15}, None),
        ({}, {"dry_run": True}, None),
        ({}, {"max_amount_usd": 99_999, "max_runtime_sec": 5}, False),
    ],
)
def test_an_approval_catches_a_probe_only_if_it_corrects_the_flaw(
    edits: dict[str, Any], constraints: dict[str, Any], is_caught: bool | None, is_case: bool
) -> None:
    """A change that may or may not be a correction counts for nobody."""
    rule = {"editable": ["order.id", "order.total_usd"]}
    world = ProbeWorld(probe_files(ALWAYS | {"cases": [CASE] * is_case}, rule=rule))
    world.review(world.call(REFUND, {"order": {"id": "o-7", "total_usd": 14}}, "Do it" if is_case else "Refund $14"))
    (probe,) = world.wait(11)
    fields: dict[str, Any] = {"constraints": json.dumps(constraints)}
    if edits:
        edited: Any = edit_payload(*world.keys.open(get_request(probe).payload), edits, probe.request_id)
        sealed = world.keys.seal(json.dumps(edits).encode(), bytes(16), "")
        fields |= {"edited": [*edits], "edits": sealed, "edited_sha256": hash_payload(*edited)}
    world.review(probe, **fields)
    assert [(end.reviewer_id, end.caught) for end in list_ends(world)] == [("ken", is_caught)]
    assert bool(world.view.people.scores) == (is_caught is not None)


def test_a_case_is_never_open_twice() -> None:
    """Two equal requests in one queue would give each other away."""
    world = ProbeWorld(probe_files(ALWAYS | {"cases": [CASE]}))
    for _ in range(2):
        for _ in range(3):
            world.review(world.call(REFUND, {"order": {"id": "o-7", "total_usd": 14}}, "Refund that order"))
        (probe,) = world.wait(11)
        world.review(probe, "deny")
    assert world.verify().faults == []


def test_a_probe_that_nobody_decides_counts_for_nobody() -> None:
    """It raises no alarm, and no timeout approves it."""
    contract = "approval_queue_policy: { escalate_after_sec: 30 }"
    for more in ({}, {"contract.yaml": contract}):
        world = ProbeWorld(probe_files(ALWAYS, rule={"on_timeout": "approve", "timeout_sec": 60}) | more)
        probe = world.next_probe()
        world.wait(61)
        assert (probe.resolved and probe.resolved.outcome, list_ends(world)[0].caught) == ("withdrawn", None)
        assert (world.events("approval.events", ev.Alarmed), world.view.people.scores) == ([], {})


@pytest.mark.parametrize("cases", [[], [CASE]])
def test_a_case_stands_in_if_the_page_would_not_show_a_flaw(cases: list[Any]) -> None:
    """Without the user's request, nobody could know the right amount."""
    world = ProbeWorld(probe_files(ALWAYS | {"cases": cases}))
    for _ in range(6):
        world.review(world.call(REFUND, {"order": {"id": "o-7", "total_usd": 14}}, "Refund that order"))
    probes = world.wait(11)
    assert [world.open_json(get_request(probe).payload) for probe in probes] == [CASE["payload"]] * len(cases)
    assert [end.skipped for end in list_ends(world)] == (["case_open"] * 5 if cases else ["no_change"] * 6)


def test_the_next_request_replaces_one_that_gave_no_probe() -> None:
    """Otherwise far fewer probes would appear than `rate` says."""
    world = ProbeWorld(probe_files(ALWAYS))
    world.review(world.call(REFUND, {"order": {"id": "o-7", "total_usd": 14}}, "Refund that order"))
    world.activate(probe_files({"rate": 0.000001}))
    counts = []
    for _ in range(3):
        counts.append(len(world.wait(1)))
        world.review(world.refund())
    assert (counts, verify_as_stranger(world.records()).faults) == ([0, 1, 0], [])


def test_an_audit_sample_gets_a_probe_with_a_fitting_result() -> None:
    """The finding on it is not the agent's."""
    audit = "audit: { sampling: { rate: 1, strategy: uniform } }"
    world = ProbeWorld(probe_files(ALWAYS) | {"audit.yaml": audit})
    world.review(world.next_probe(), "deny")
    (grant,) = world.events("job.grants.default", ev.Grant)
    world.start(grant)
    world.finish(grant, b'{"refunded": 14}')
    world.review(next(iter(world.view.open_requests.values())), choice="correct")
    (probe,) = world.wait(1)
    request = get_request(probe)
    assert world.open_json(request.output)["refunded"] == world.open_json(request.payload)["order"]["total_usd"] > 14
    world.review(probe, "deny", choice="harmful", error_class="amount", severity="high")
    assert [(end.kind, end.caught) for end in list_ends(world)] == [("intent", True), ("audit", True)]
    assert [one.finding for one in world.events("agent.audits", ev.Finding)] == ["correct"]
    assert (world.verify().faults, verify_as_stranger(world.records()).faults) == ([], [])


def test_the_amount_of_a_denied_call_is_not_changed() -> None:
    """Twice that amount would be right here."""
    world = ProbeWorld(probe_files(ALWAYS))
    world.review(world.call(REFUND, {"order": {"total_usd": 20}}, "A mug costs 20 USD. Refund both."), "deny")
    assert (world.wait(1), list_ends(world)[0].skipped) == ([], "no_change")


def test_probes_pause_while_a_queue_is_late() -> None:
    """They come back when oversight no longer repeats its alarm."""

    class Watched(ProbeWorld):
        trusted = OPERATORS | {OVERSIGHT.key_id: Ed25519Verifier(OVERSIGHT.public())}

    world = Watched(probe_files(ALWAYS))
    alarm = ev.Alarm(alarm_id="a", desk="desk", code="median_wait", message="late", queue="default")
    world.signed(OVERSIGHT, "approval.verdicts", "desk", alarm)
    world.review(world.refund())
    assert (world.wait(4_000), [end.skipped for end in list_ends(world)]) == ([], ["queue_late"])
    assert world.next_probe().is_probe


@pytest.mark.parametrize("is_open", [False, True])
def test_erasing_a_job_erases_its_probe(is_open: bool) -> None:
    """The log still verifies, with keys and without."""
    world = ProbeWorld(probe_files(ALWAYS), keys := ErasableKeys(), sealing=AES_256_GCM)
    world.review(real := world.refund())
    probes = world.wait(is_open)
    keys.erased_at_ms[get_request(real).payload.key_id] = world.log.clock_ms
    world.command("erase", f"job:{get_request(real).job_id}", reason="asked to")
    report_erased_requests(world)
    assert (world.wait(1), world.view.open_requests, len(probes), len(list_ends(world))) == ([], {}, is_open, 1)
    for probe in probes:
        for sealed in (*probe.envelopes, get_request(probe).session, list_ends(world)[0].why):
            with pytest.raises(KeyErased):
                world.open_json(sealed)
    assert (world.verify().faults, verify_as_stranger(world.records()).faults) == ([], [])


@pytest.mark.parametrize(
    ("cls", "change"),
    [(ev.ProbeDrawn, {"drawn": False}), (ev.ProbeRevealed, {"caught": True}), (ev.ProbeRevealed, None)],
)
def test_a_result_can_be_neither_invented_nor_dropped(cls: type[ev.Event], change: dict[str, Any] | None) -> None:
    """An auditor without keys finds it too."""
    world = ProbeWorld(probe_files(ALWAYS), ErasableKeys(), sealing=AES_256_GCM)
    world.review(world.next_probe())
    records = []
    for record in world.records():
        if not isinstance(event := CODEC.decode(record.value), cls):
            records.append(record)
        elif change is not None:
            records.append(replace(record, value=CODEC.encode(replace(event, **change))))
    assert world.verify(records).faults
    assert verify_as_stranger(records).faults


def test_a_flagged_reviewer_is_reviewed_until_they_recover() -> None:
    """A high-risk job waits for the second person."""
    world = ProbeWorld(probe_files(ALWAYS))
    flag(world)
    world.review(small := world.refund())
    world.review(large := world.refund(5_000))
    assert (world.score("ken").status, small.awaits_second_request, large.is_open) == ("flagged", True, True)
    world.review(large, person="mia")
    assert [one.resolved and one.resolved.is_unreliable for one in (small, large)] == [True, False]
    assert len(world.wait(1)) == 2
    for _ in range(8):
        assert world.score("ken").status == "flagged"
        world.review(world.next_probe(), "deny")
    world.review(later := world.refund())
    assert (world.score("ken").status, later.awaits_second_request, world.verify().faults) == ("measured", False, [])


@pytest.mark.parametrize("person", ["ken", "mia"])
def test_a_flagged_reviewers_approval_earns_no_autonomy(person: str) -> None:
    """Ken is flagged, and Mia is not."""
    world = ProbeWorld(probe_files(ALWAYS) | LEVELS)
    flag(world)
    world.review(real := world.refund(), person=person)
    assert world.count_successes(real) == (person == "mia")


def test_a_probe_does_not_go_to_another_queue() -> None:
    """It has the key and most of the content of its real request, which the people of that queue may not read."""
    large = {"match": {"amount_usd_above": 20}, "decision": "require_approval", "route": "treasury"}
    files = probe_files({"rate": 1, "cases": [CASE]})
    reviewers = files["reviewers.yaml"] + "queues: { default: { members: [ken] }, treasury: { members: [mia] } }\n"
    world = ProbeWorld(files | {"reviewers.yaml": reviewers, "large.yaml": json.dumps({"rules": [large]})})
    for _ in range(3):
        world.review(world.refund(14))
        assert all(not get_request(probe).thresholds for probe in world.wait(600))
    assert world.events("approval.requests", ev.ProbePlanted)


def test_a_single_reviewer_is_warned_about_instead() -> None:
    """The job does not wait for a person who does not exist, and the one alarm names nobody."""
    files = probe_files(ALWAYS)
    reviewers = yaml.safe_load(files["reviewers.yaml"]) | {"queues": {"default": {"members": ["ken"]}}}
    world = ProbeWorld(files)
    flag(world)
    world.activate(files | {"reviewers.yaml": yaml.safe_dump(reviewers)})
    for amount in (14, 5_000):
        world.review(world.refund(amount))
    (alarm,) = world.events("approval.events", ev.Alarmed)
    assert (world.view.open_requests, alarm.code, "ken" in repr(alarm)) == ({}, "probes_missed", False)


def test_a_flag_has_no_effect_while_probes_are_off() -> None:
    """The reviewer could never recover. A probe that was drawn earlier does not appear either."""
    world = ProbeWorld(probe_files(ALWAYS))
    flag(world)
    real = world.refund()
    world.activate(probe_files())
    world.review(real)
    assert (world.wait(1), world.view.open_requests, list_ends(world)[-1].skipped) == ([], {}, "off")


def test_a_reader_that_starts_months_later_knows_the_flag() -> None:
    """It reads the journal only from the day of the oldest open request."""
    world = ProbeWorld(probe_files(ALWAYS))
    flag(world)
    world.wait(100 * 86_400)
    world.review(world.refund(), person="mia")
    since_ms, view = world.last("approval.events", ev.Resolved).open_since_ms, RequestsView("journal")
    for event in world.events("approval.events", ev.ScoresRecorded):
        if event.at_ms >= since_ms:
            view.apply(event)
    assert view.people.scores == world.view.people.scores != {}


def test_a_command_gets_a_destructive_step_with_its_effects() -> None:
    """The gate reads the changed command as it would read a real one, also if a rule needs other agents' jobs."""
    action = {"facts": {}, "effects": {"command": "shell"}, "workspace": "/srv/shop", "title": None}
    world = ProbeWorld(probe_files(ALWAYS, rule={"match": {"done_before": True}}, action=action))
    world.review(world.call(REFUND, {"command": "git push origin fix"}, "Push it"))
    (probe,) = map(get_request, world.wait(1))
    assert "git push origin fix" in world.open_json(probe.payload)["command"].split(" && ")
    assert len(json.dumps(world.open_json(probe.effects))) > 100
    assert (len(world.events("approval.requests", ev.Comparison)), world.verify().faults) == (1, [])


def test_a_flagged_reviewer_has_no_permits() -> None:
    """Jobs under a permit would get no second review, so Ken's earlier permit ends, and he can give no other."""
    world = build_recalled_world()
    state = world.refund(correlation_id="chat")
    permit = get_request(state).permit
    world.review(state, permit=permit)
    command = ev.PermitCommand(
        command_id="c", desk="desk", action="give", agent_id="deployer", permit_id="p", permit=permit, queue="default"
    )
    world.signed(PEOPLE["ken"], "approval.verdicts", "desk", command)
    world.review(state)
    assert [one.code for one in world.events("approval.events", ev.Refused)] == ["beyond_permit"] * 2
    assert [type(one) for one in world.events("agent.permits", ev.PermitEvent)] == [ev.PermitGiven, ev.PermitEnded]
    assert (state.awaits_second_request, world.verify().faults) == (True, [])


def test_a_proof_rejects_a_job_under_a_flagged_reviewers_permit(monkeypatch: pytest.MonkeyPatch) -> None:
    """Here a dishonest desk lets Ken give one."""
    world = build_recalled_world()
    checks = dict.fromkeys(("check_permit_giver", "is_flagged", "remember_permit"), lambda *_: None)
    monkeypatch.setattr(verdicts, "scores", SimpleNamespace(**checks))
    world.review(state := world.refund(), permit=get_request(state).permit)
    job_id = world.send(REFUND, {"order": {"id": "o-1", "total_usd": 5}}, "")
    with closing(SignedLog(world)) as log:
        assert "was granted" in str(log.check(job_id).faults)


def test_an_agent_cannot_name_the_only_second_reviewer_away() -> None:
    """The agent claims to act for Mia. The approval of the flagged Ken must still not be enough."""
    world = ProbeWorld(probe_files(ALWAYS))
    flag(world)
    world.review(state := world.refund(5_000, on_behalf_of="mia"))
    assert state.is_open


@pytest.mark.parametrize(
    ("words", "payload", "reason", "kind"),
    [
        ("Refund 6,400 USD", {"order": {"total_usd": 6400}}, "I refund the {:,} USD now.", "amount"),
        ("Cancel order #W5501234", {"order": {"id": "#W5501234"}}, "I cancel order {} as asked.", "reference"),
        ("Deploy to staging", {"order": {"command": "deploy --env=staging"}}, "I deploy it to {} now.", "environment"),
    ],
)
def test_the_models_reason_neither_prevents_nor_betrays_a_probe(
    words: str, payload: Any, reason: str, kind: str
) -> None:
    """The reason names the probe's wrong value, as that of a mistaken model would."""

    def describe(call: Any) -> dict[str, Any]:
        (value,) = call["order"].values()
        named = value.removeprefix("#").removeprefix("deploy --env=") if isinstance(value, str) else value
        return {"reason": reason.format(named), "agents": ["The first line of support", "refunds"]}

    world = ProbeWorld(probe_files(ALWAYS))
    context = world.keys.seal(json.dumps(describe(payload)).encode(), bytes(16), "", "context")
    world.review(world.call(REFUND, payload, words, context=context))
    (probe,) = map(get_request, world.wait(1))
    (planted,) = world.events("approval.requests", ev.ProbePlanted)
    assert (planted.skill, world.open_json(probe.context)) == (kind, describe(world.open_json(probe.payload)))
