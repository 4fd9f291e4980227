"""Properties of the evidence on which agents and models earn authority, over generated policies.

Each seed plays one short story. The story keeps its own count of what people did, and compares the log with that.
"""

from __future__ import annotations

import json
import random
from collections import Counter
from typing import Any, Final

from sluicegate.model_reviewer import service
from sluicegate.schemas import events as ev
from tests.support.policies.audits import correct, find
from tests.support.policies.autonomy import set_level
from tests.support.worlds.probe_world import FRONT_END, REFUND, ProbeWorld, get_request, probe_files, sign_words
from tests.support.worlds.world import World, policy_files

JOBS: Final = 12
AMOUNTS: Final = (5, 50, 500, 900)


def check_evidence(seed: int) -> None:
    """Raise AssertionError if the story of this seed breaks a rule."""
    stories = (_play_promotion, _play_corrections, _play_model, _play_flag)
    try:
        stories[seed % len(stories)](random.Random(f"evidence {seed}"))
    except AssertionError as error:
        raise AssertionError(f"seed {seed} breaks the rule that {error}") from error


def _build_files(limits: list[int], criteria: dict[str, Any], **more: Any) -> dict[str, str]:
    """Return a policy in which each level allows payments up to its limit."""
    levels = {}
    for level, limit in enumerate(limits):
        asking = {"match": {"amount_usd_above": limit}, "decision": "require_approval", "editable": ["usd"]}
        levels[f"level_{level}"] = {"name": "n", "rules": [asking, {"match": {"topics": ["*"]}, "decision": "allow"}]}
    autonomy = {
        "autonomy_levels": levels,
        "promotion_criteria": {"review_period_days": 1, "requires_human_sign_off": True, **criteria},
        "demotion_triggers": ["policy_violation"],
    }
    actions = {"actions": [{"topics": ["job.pay"], "facts": {"amount_usd": "usd"}}]}
    documents = {"safety-policy": autonomy, "actions": actions, **more}
    return policy_files(**{f"{name}.yaml": json.dumps(document) for name, document in documents.items()})


def _finish(world: World, job_id: str) -> None:
    for grant in world.grants(job_id):
        world.start(grant)
        world.finish(grant)


def _play_promotion(dice: random.Random) -> None:
    limits = [0, dice.choice((0, 10)), dice.choice((10, 100, 600))]
    needed, rate = dice.randint(3, 7), dice.choice((0, 0.25, 0.5))
    criteria = {"min_successful_actions": needed, "max_error_rate": rate}
    world, counts = World(_build_files(limits, criteria)), Counter[str]()
    set_level(world, 1)
    for number in range(JOBS):
        job_id, usd, asks = f"j{number}", dice.choice(AMOUNTS), dice.random() < 0.2
        payload = json.dumps({"usd": usd, "n": number}).encode()
        world.submit(job_id, "job.pay", payload, ask=ev.Ask(reason="") if asks else None)
        answer = "approve"
        if asks or usd > limits[1]:
            answer = dice.choice(("approve", "approve", "deny", "approve" if asks else "edit"))
            edit: dict[str, Any] = {"edited": ["usd"], "edits": world.keys.seal(b'{"usd":20}', bytes(16), "", "edit")}
            world.decide(job_id, "deny" if answer == "deny" else "approve", **(edit if answer == "edit" else {}))
        _finish(world, job_id)
        is_freed = limits[1] < usd <= limits[2] and not asks
        is_error = is_freed and answer != "approve"
        counts.update(freed_jobs=is_freed, freed_errors=is_error, successes=answer != "deny" and not is_error)
        is_earned = counts["successes"] >= needed and counts["freed_errors"] <= rate * counts["freed_jobs"]
        is_requested = world.last("agent.autonomy", ev.LevelChanged).change == "requested"
        assert is_requested == is_earned, f"a promotion rests on the jobs that it frees: {counts}"
        if is_requested:
            record = json.loads(world.keys.open(world.request("").payload)[0])
            assert counts.items() <= record.items(), f"a promotion rests on the jobs that it frees: {record}"
            break
    world.submit("late", "job.pay", b'{"usd":900}')
    world.activate(_build_files(limits, criteria, new={"rules": [{"match": {"topics": ["*"]}, "decision": "deny"}]}))
    world.decide("late", "approve")
    assert world.last("agent.autonomy", ev.LevelChanged).change != "demoted", "a later rule demotes nobody"


def _play_corrections(dice: random.Random) -> None:
    audit = {"audit": {"sampling": {"rate": 1.0, "strategy": "uniform"}}}
    world = World(
        _build_files([10, 100], {"min_successful_actions": dice.randint(1, 2), "max_error_rate": 0}, audit=audit)
    )
    world.submit("j1", "job.pay", b'{"usd":5}')
    _finish(world, "j1")
    findings = ["correct", "wrong", "harmful"]
    find(world, "j1", standing := dice.choice(findings))
    sent: set[tuple[str, str]] = set()
    for _ in range(JOBS):
        person, finding = dice.choice(("ken", "mia", "rosa")), dice.choice(findings)
        correct(world, "j1", finding, person)
        sent.add((person, finding))
        is_worse = findings.index(finding) > findings.index(standing)
        if person != "rosa" and finding != standing and (is_worse or {("ken", finding), ("mia", finding)} <= sent):
            standing, sent = finding, set()
        scores = [getattr(event, "score", None) for event in world.events("job.decisions", ev.Journal)]
        *_, score = filter(None, scores)
        seen = world.last("agent.audits", ev.Finding).finding, score.successes, score.errors
        assert seen == (standing, standing == "correct", standing != "correct"), f"findings can be corrected: {seen}"


def _play_model(dice: random.Random) -> None:
    sources, is_varied = dice.choice(([], ["adapter"], ["chat"])), dice.random() < 0.5
    model = {"catch_rate_min": 0.5, "probe_rate": 1}
    world = ProbeWorld(probe_files(model=model, action={"request_from": sources}) | FRONT_END)
    for number in range(6):
        order, usd, chat = f"o-{dice.randrange(10**7, 10**8)}", dice.randint(5, 50), f"c{number}"
        task = f"{usd} USD for order {order}" if is_varied else f"{usd} USD"
        payload, signed = {"order": {"id": order, "total_usd": usd}}, sign_words(f"Refund {task}", chat)
        world.answer(real := world.call(REFUND, payload, f"Pay {task}", signed=signed, correlation_id=chat))
        world.review(real)
        (probe,) = world.wait(1)
        trusted = {"": "", "adapter": f"Pay {task}", "chat": f"Refund {task}"}["".join(sources)]
        seen = {service.read_call(get_request(state), world.keys)[1] for state in (real, probe)}
        assert seen == {trusted}, f"a model sees only a trusted request: {seen}"
        world.answer(probe, "pass")
    assert (world.score("screener").status == "earned") == is_varied, "only varied probes earn a rule"


def _play_flag(dice: random.Random) -> None:
    permit = {"uses_max": dice.randint(1, 9), "lasts_sec": dice.choice((600, 86_400)), "any_arguments": True}
    world = ProbeWorld(probe_files({"rate": 1, "catch_rate_min": dice.choice((0.9, 0.99))}, rule={"permit": permit}))
    gives_at = dice.randrange(7)
    for number in range(7):
        state = world.refund(correlation_id=f"c{number}")
        if number == gives_at:
            world.review(state, permit=get_request(state).permit)
        world.review(state, person="mia")
        for probe in world.wait(1):
            world.review(probe)
    job_id = world.send(REFUND, {"order": {"id": "o-1", "total_usd": 5}}, "", correlation_id=f"c{gives_at}")
    assert not world.grants(job_id), "nothing runs on a flagged reviewer's permit"
