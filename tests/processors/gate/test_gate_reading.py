"""The gate reads a job once for each judgement, records the reading, and needs nothing else after an erasure."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from sluicegate.clients.desk.permits import open_offers
from sluicegate.processors.gate import read
from sluicegate.schemas import events as ev
from sluicegate.schemas.titles import KeyringTitleReader
from tests.support.worlds.erasure_world import FILES, make_erasure_world, pay, verify_with_changed_event
from tests.support.worlds.permit_world import PermitWorld, draft_coding_files, make_permit_world
from tests.support.worlds.world import World, policy_files

SHARED_LIMIT = 'rules: [{ id: busy, match: { topics: ["*"], count_1h_over_tenant_above: 99 }, decision: deny }]'


@pytest.fixture
def payloads_read(monkeypatch: pytest.MonkeyPatch) -> list[Any]:
    payloads: list[Any] = []
    inspect = read.inspect_content

    def count(history: Any, content: read.Content) -> Any:
        payloads.append(content.payload)
        return inspect(history, content)

    monkeypatch.setattr(read, "inspect_content", count)
    return payloads


@pytest.mark.parametrize(("change", "amounts"), [("", [100]), ("edit", [100, 40]), ("policy", [100, 100])])
def test_only_an_edit_or_a_new_policy_reads_an_approved_job_again(
    payloads_read: list[Any], change: str, amounts: list[int]
) -> None:
    """The wait for the desk's count of all agents does not cause another reading either."""
    files = policy_files(**FILES) | {"shared.yaml": SHARED_LIMIT}
    world = World(files)
    world.submit("j1", "job.pay.out", b'{"amount":100,"final":false}')
    edit: dict[str, Any] = {"edits": world.keys.seal(b'{"amount":40}', bytes(16), ""), "edited": ["amount"]}
    if change == "policy":
        world.activate(files | {"shared.yaml": SHARED_LIMIT.replace("99", "98")})
    world.decide("j1", "approve", **(edit if change == "edit" else {}))
    assert world.grants("j1")
    assert [payload["amount"] for payload in payloads_read] == amounts
    readings = [event.reading for event in world.events("job.decisions", ev.Decision) if event.reading]
    assert [fact.value for one in readings for fact in one.facts if fact.name == "amount_usd"] == amounts


def test_a_policy_that_arrives_during_a_comparison_reads_the_job_again(monkeypatch: pytest.MonkeyPatch) -> None:
    """The first reading lacks the amount, which only the new policy declares."""
    world = World(policy_files() | {"shared.yaml": SHARED_LIMIT})
    with monkeypatch.context() as patch:
        patch.setattr(world, "engines", world.engines[:1])  # the desk is down
        world.submit("j1", "job.pay.out", b'{"amount":950,"final":false}')
        world.activate(policy_files(**FILES) | {"shared.yaml": SHARED_LIMIT})
    world.run()
    assert [(event.reason, event.missing) for event in world.events("job.decisions", ev.Decision)] == [("too much", [])]


def test_a_script_is_known_while_its_writer_waits_for_the_desk(monkeypatch: pytest.MonkeyPatch) -> None:
    """An agent that sends both calls at once must not get its own script run as the project's code."""
    world = PermitWorld(draft_coding_files() | {"shared.yaml": SHARED_LIMIT})
    with monkeypatch.context() as patch:
        patch.setattr(world, "engines", world.engines[:1])  # the desk is down
        patch.setattr(world, "get_decision", lambda: None)
        for command in ("echo x > evil.py", "python evil.py"):
            world.shell(command, correlation_id="chat")
    world.run()
    assert [event.asks for event in world.events("job.decisions", ev.Decision)] == ["nobody", "reviewers"]


def test_a_job_about_which_no_rule_can_ask_has_no_scopes() -> None:
    """Most jobs are like this, and their scopes would only make the log larger."""
    world = PermitWorld(draft_coding_files())
    readings = [world.shell(command, correlation_id="chat").reading for command in ("ls > a/b/c", "shopctl orders")]
    assert [{scope.lasts for scope in one.scopes} for one in readings if one] == [set(), {"time", "conversation"}]


def test_retries_are_recomputed_after_an_erasure(tmp_path: Path) -> None:
    """The reading has their keyed hash, so a false count cannot hide behind an erased job."""
    world = make_erasure_world(tmp_path)
    pay(world)
    world.erase("j1")

    def miscount(event: ev.Decision) -> ev.Decision:
        return replace(
            event, facts=[replace(one, value=3.0) if one.name == "retry_count" else one for one in event.facts]
        )

    assert world.verify().clean
    assert not verify_with_changed_event(world, ev.Decision, miscount).clean


@pytest.mark.parametrize("field", ["tags", "facts", "title", "effects", "scopes", "edited"])
def test_a_reading_that_no_content_could_give_is_found_after_an_erasure(tmp_path: Path, field: str) -> None:
    """For example, a text under another job's key would survive the erasure."""
    world = make_permit_world(tmp_path, draft_coding_files())
    reading = world.shell("shopctl orders", user_can_confirm=True).reading
    assert reading is not None
    assert reading.title is not None
    foreign = replace(reading.title, key_id=reading.title.key_id[:-10] + "0" * 10)
    forgeries: dict[str, Any] = {
        "tags": sorted([*reading.tags, "public"]),
        "facts": [ev.Fact(name="invented", value=1.0, source="payload")],
        "scopes": [replace(scope, subject=foreign) for scope in reading.scopes],
        "edited": ev.EditedPayload(payload=foreign, job_hash="0" * 64),
    }
    forged = replace(reading, **{field: forgeries.get(field, foreign)})
    world.erase("j1")
    assert world.verify().clean
    report = verify_with_changed_event(world, ev.Decision, lambda event: replace(event, reading=forged))
    assert any("`reading`" in fault.message for fault in report.faults)


def test_the_key_of_titles_opens_only_the_scopes_that_are_offered(tmp_path: Path) -> None:
    """Every reviewer has that key, also for jobs that they may not decide."""
    world = make_permit_world(tmp_path, draft_coding_files())
    decision, titles = world.shell("shopctl orders", user_can_confirm=True), KeyringTitleReader(world.keys)
    assert decision.reading is not None
    found, offered = open_offers([decision.reading.scopes, decision.offered_scopes], titles)
    assert ([scope.subject for scope in found], [scope.subject for scope in offered]) == ([None], ["shopctl orders"])
