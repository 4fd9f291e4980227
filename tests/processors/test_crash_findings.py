"""The crash tests' checks on audits and levels can fail: each is run against a tenant that breaks its invariant."""

from __future__ import annotations

import base64
import json
from collections import deque
from collections.abc import Callable, Container
from decimal import Decimal
from typing import Any, Final

import msgspec
import pytest

from sluicegate.policies.trust.autonomy import ScoredJob as Scored
from sluicegate.policies.trust.sampling import AuditTerms, Inclusion, is_drawn
from sluicegate.processors.base import control
from sluicegate.processors.base.control import Control
from sluicegate.processors.gate import audits, stages, step, trust
from sluicegate.processors.gate import state as gate_state
from sluicegate.processors.gate.judge import judge
from sluicegate.schemas.events import (
    ApprovalRequest,
    AuditDrawn,
    Finding,
    Grant,
    LevelChanged,
    Noted,
    RequestOpened,
    Resolution,
    Verdict,
)
from sluicegate.schemas.records import Cause
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.control.epochs import REVEAL_AFTER_MS, compute_commitment, derive_epoch_key
from tests.support.crashes.crash_audits import REVEAL_DEADLINE_MS, check_audit_invariants
from tests.support.crashes.crash_levels import check_level_invariants
from tests.support.crashes.crash_load import (
    TOPICS,
    agent_names,
    build_verdict_fields,
    documents,
    get_output_kind,
    payload_of,
)
from tests.support.crashes.crash_process import BUDGET, secret_of
from tests.support.crashes.crash_review import Entry, Place
from tests.support.worlds.world import PEOPLE, World

pytestmark = pytest.mark.campaign

JOBS: Final = 90
EPOCHS: Final = {0: "1", 30: "0.75", 60: "1.25"}
"""Maps the number of the job before which an epoch begins to that epoch's scale."""
UNDER_WAY: Final = 6
"""Jobs that are not finished yet when the next is submitted: some of them end in a later epoch."""
Patch = pytest.MonkeyPatch
Broken = dict[str, list[str]]


class Tenant:
    """The crash tests' tenant in memory, with a shorter load and no kills."""

    def __init__(self) -> None:
        found = documents()
        for person in found["reviewers.yaml"]["people"]:
            person["public_key"] = base64.b64encode(PEOPLE[person["id"]].public()).decode()
        self.world = World({name: json.dumps(document) for name, document in found.items()})
        self.numbers: dict[str, int] = {}
        self.played: set[Place] = set()
        """The positions of all records in the log when the load has finished."""
        self._answered: set[str] = set()

    def begin(self, number: int, scale: str = "1", master: bytes | None = None) -> None:
        """An epoch begins."""
        key = derive_epoch_key(self.world.audit_master if master is None else master, number)
        self.world.command("epoch", epoch=number, commitment=compute_commitment(key), scale=scale)

    def tell(self, number: int, key_of: int | None = None) -> None:
        """Reveal the key of an epoch, or with ``key_of`` the key of another epoch."""
        key = derive_epoch_key(self.world.audit_master, number if key_of is None else key_of)
        self.world.command("reveal", epoch=number, revealed=key.hex())

    def play(self) -> Tenant:
        """Run the load to its end."""
        under_way: deque[str] = deque()
        agents = agent_names()[:2]
        for number in range(JOBS):
            if number in EPOCHS:
                self.begin(list(EPOCHS).index(number) + 1, EPOCHS[number])
            agent, kind = agents[number % 2], TOPICS[number % len(TOPICS)]
            job_id = f"{agent}-{number}"
            self.numbers[job_id] = number
            self.world.submit(job_id, f"job.crash.{kind}", json.dumps(payload_of(number, JOBS)).encode(), agent)
            under_way.append(job_id)
            if len(under_way) > UNDER_WAY:
                self._finish(under_way.popleft())
            self.answer()
        while under_way:
            self._finish(under_way.popleft())
        self.answer()
        self.played = {_get_position(record) for record in self.world.records()}
        return self

    def _finish(self, job_id: str) -> None:
        for grant in self.world.grants(job_id):
            returns = get_output_kind(self.numbers[job_id])
            output = {"token": secret_of(self.numbers[job_id])} if returns == "hold" else {"ok": True}
            self.world.start(grant)
            self._return(grant, output, [BUDGET] if returns == "breach" else [])

    def _return(self, grant: Grant, output: Any, breached: list[str]) -> None:
        self.world.finish(grant, json.dumps(output).encode(), breached=breached)

    def answer(self) -> None:
        """People decide whatever is open."""
        opened = {event.request_id for event in self.world.events("approval.events", RequestOpened)}
        for request in self.world.events("approval.requests", ApprovalRequest):
            if request.request_id in opened - self._answered:
                self._answered.add(request.request_id)
                reply: dict[str, Any] = {"verdict": "deny", "choice": "destroy", "reason": "it must not leave"}
                if request.kind != "output":
                    reply = build_verdict_fields(request.kind, request.request_id, request.job_id)
                verdict = Verdict(
                    verdict_id=self.world.new_id("verdict"),
                    request_id=request.request_id,
                    desk=request.desk,
                    approver_id="ken",
                    policy_snapshot=request.policy_snapshot,
                    job_hash=request.job_hash,
                    decision_ts_ms=self.world.log.clock_ms,
                    **reply,
                )
                self.world.signed(PEOPLE["ken"], "approval.verdicts", verdict.desk, verdict)
                self.world.run()

    def state(self) -> list[Entry]:
        """Return the entries of the gate's state."""
        state = self.world.engines[0]._group.state
        return [(key.decode(), name, value) for (_, key), found in state.items() for name, value in found.items()]

    def broken(self, but: Container[Place] = ()) -> Broken:
        """Return the invariants that the log breaks, ignoring the records at the positions in ``but``."""
        records = [record for record in self.world.records() if _get_position(record) not in but]
        _, audited = check_audit_invariants(records, self.numbers, self.world.audit_master)
        _, moved = check_level_invariants(records, self.state())
        return audited | moved


def _get_position(record: Record) -> Place:
    return record.topic, record.partition, record.offset


@pytest.fixture(scope="module")
def sound() -> Tenant:
    return Tenant().play()


def test_a_sound_tenant_breaks_no_invariant(sound: Tenant) -> None:
    """The checks' own computation agrees with the steps, and the log contains everything that they check."""
    assert sound.broken() == {}
    counts, _ = check_audit_invariants(sound.world.records(), sound.numbers, sound.world.audit_master)
    moves, _ = check_level_invariants(sound.world.records(), sound.state())
    wanted = {"drawn across epochs", "drawn because they must be", "findings correct", "findings wrong"}
    assert {name for name, count in counts.items() if count} >= wanted
    assert moves.keys() >= {"levels requested", "levels promoted", "levels demoted"}


# --- steps that break an invariant


def _some_not_drawn(patch: Patch) -> None:
    finished = audits.draw_audit
    patch.setattr(
        audits, "draw_audit", lambda turn, intent, *extra: intent.job_id[-1] != "7" and finished(turn, intent, *extra)
    )


def _drawn_twice(patch: Patch) -> None:
    finished = audits.draw_audit

    def twice(*arguments: Any) -> None:
        finished(*arguments)
        finished(*arguments)

    patch.setattr(audits, "draw_audit", twice)


def _denied_are_drawn(patch: Patch) -> None:
    def shut_and_drawn(turn: Any, intent: Any, job: Any, outcome: Any) -> None:
        job.sample = gate_state.Sample(Inclusion("all", Decimal(1), mandatory=True), [], [])
        audits.draw_audit(turn, intent, job, "failed")
        gate_state.mark_closed(turn, intent, job, outcome)

    patch.setattr(stages, "mark_closed", shut_and_drawn)


def _with(module: Any, cls: Any, change: Callable[[dict[str, Any]], dict[str, Any]]) -> Callable[[Patch], None]:
    """Return a patch that changes the fields of every instance of the class that the module creates."""
    return lambda patch: patch.setattr(module, cls.__name__, lambda **fields: cls(**{**fields, **change(fields)}))


def _without_result(patch: Patch) -> None:
    ask = audits._request_audit
    patch.setattr(
        audits, "_request_audit", lambda turn, intent, job, sample, draw, _: ask(turn, intent, job, sample, draw, None)
    )


def _always_first_epoch(patch: Patch) -> None:
    draw = Control.draw
    patch.setattr(Control, "draw", lambda *arguments: (1, *draw(*arguments)[1:]))


def _without_scale(patch: Patch) -> None:
    inclusion = AuditTerms.inclusion
    patch.setattr(AuditTerms, "inclusion", lambda *arguments: inclusion(*arguments[:4]))


def _other_message(patch: Patch) -> None:
    patch.setattr(
        control, "is_drawn", lambda key, agent, job_id, probability: is_drawn(key, job_id, agent, probability)
    )


def _nobody_asked(patch: Patch) -> None:
    patch.setattr(audits, "_request_audit", lambda *_: None)


def _finding_lost(patch: Patch) -> None:
    patch.setitem(
        step._NON_BLOCKING_HANDLERS, "audit", lambda turn, _: turn.journal(Noted, kind="finding", detail="lost")
    )


def _counted(patch: Patch, word: str, times: int) -> None:
    """Make the gate count events of this kind ``times`` times, each as a separate job."""
    weigh = trust._apply_event

    def other(turn: Any, known: Any, domain: Any, reply: Any, job: Any, *extra: Any) -> None:
        for number in range(times if reply == word else 1):
            weigh(turn, known, domain, reply, Scored() if number else job, *extra)

    patch.setattr(trust, "_apply_event", other)


def _level_three(patch: Patch) -> None:
    weigh = judge

    def other(*given: Any) -> Any:
        ruling = weigh(*given)
        return ruling._replace(computed=msgspec.structs.replace(ruling.computed, level=3))

    patch.setattr(stages, "judge", other)


STEPS: Final[list[tuple[str, Callable[[Patch], None]]]] = [
    ("a finished job has no draw", _some_not_drawn),
    ("a job was drawn twice", _drawn_twice),
    ("an unfinished job has a draw", _denied_are_drawn),
    ("a draw is not of what ended the job", _with(audits, AuditDrawn, lambda _: {"outcome": "failed"})),
    ("a number of audits has a gap", _with(audits, Finding, lambda fields: {"number": fields["number"] + 1})),
    ("a job was drawn in another epoch", _always_first_epoch),
    ("a job was drawn with another probability", _without_scale),
    ("the sample is not what the keys say", _other_message),
    ("a request of nothing drawn", _with(audits, AuditDrawn, lambda _: {"drawn": False})),
    ("a drawn job has not one request", _nobody_asked),
    ("a resolved sample has not one finding", _finding_lost),
    ("a finding is not what was said", _with(audits, Finding, lambda _: {"finding": "wrong"})),
    ("a request shows another result", _without_result),
    ("an agent's level moved otherwise", lambda patch: _counted(patch, "succeeded", 2)),
    ("an agent's score is another", lambda patch: _counted(patch, "succeeded", 2)),
    ("an agent's score is another", lambda patch: _counted(patch, "found_correct", 0)),
    ("an agent's score is another", lambda patch: _counted(patch, "found_harmful", 0)),
    ("an agent's level moved otherwise", lambda patch: _counted(patch, "policy_violation", 0)),
    ("a number of levels has a gap", _with(trust, LevelChanged, lambda fields: {"number": fields["number"] * 2})),
    ("a decision was taken at another level", _level_three),
]


@pytest.mark.parametrize(("promise", "breaks"), STEPS, ids=[f"{at}-{name}" for at, (name, _) in enumerate(STEPS)])
def test_a_step_that_breaks_an_invariant_is_caught(
    promise: str, breaks: Callable[[Patch], None], monkeypatch: Patch
) -> None:
    """An extra, missing or wrong draw, request, finding or count shows in the log."""
    breaks(monkeypatch)
    assert promise in Tenant().play().broken()


# --- logs that break an invariant


def _forged_finding(tenant: Tenant) -> None:
    agent = agent_names()[0]
    (last, *_) = [event for event in reversed(tenant.world.events("agent.audits", Finding)) if event.agent_id == agent]
    cause = Cause(topic="approval.resolutions", partition=0, offset=10_000)
    forged = msgspec.structs.replace(last, number=last.number + 1, request_id="nobody's", cause=cause)
    tenant.world.write_unsigned("agent.audits", agent, forged)


def _forged_level(tenant: Tenant) -> None:
    last = tenant.world.last("agent.autonomy", LevelChanged)
    tenant.world.write_unsigned("agent.autonomy", "nobody", msgspec.structs.replace(last, agent_id="nobody", number=1))


def _resolved_twice(tenant: Tenant) -> None:
    resolutions = tenant.world.events("approval.resolutions", Resolution)
    resolution = next(resolution for resolution in resolutions if resolution.kind == "audit")
    tenant.world.write_unsigned("approval.resolutions", resolution.agent_id, resolution)


def _reveal_epochs(tenant: Tenant, *epochs: int, key_of: int | None = None, after_ms: int = REVEAL_AFTER_MS) -> None:
    tenant.world.advance(after_ms / 1_000 + 1)
    for number in epochs:
        tenant.tell(number, key_of)


LOGS: Final[list[tuple[str, Callable[[Tenant], None]]]] = [
    ("epochs were not begun one after another", lambda tenant: tenant.begin(3)),
    ("epochs were not begun one after another", lambda tenant: tenant.begin(5)),
    ("an epoch is committed to another key", lambda tenant: tenant.begin(4, master=b"x" * 32)),
    ("an epoch told another key", lambda tenant: _reveal_epochs(tenant, 1, key_of=2)),
    ("a key was told twice", lambda tenant: _reveal_epochs(tenant, 1, 1)),
    ("a key was told while its epoch went on", lambda tenant: _reveal_epochs(tenant, 3)),
    ("a key was not told", lambda tenant: _reveal_epochs(tenant, 1, after_ms=REVEAL_DEADLINE_MS)),
    ("a finding of nothing resolved", _forged_finding),
    ("a finding did not count once", _forged_finding),
    ("a sample has not one resolution", _resolved_twice),
    ("a level moved of nobody's agent", _forged_level),
]


@pytest.mark.parametrize(("promise", "breaks"), LOGS, ids=[f"{at}-{name}" for at, (name, _) in enumerate(LOGS)])
def test_a_log_that_breaks_an_invariant_is_caught(
    sound: Tenant, promise: str, breaks: Callable[[Tenant], None]
) -> None:
    """The checks find an epoch, key, finding or level that no step wrote."""
    others = {
        _get_position(record) for record in sound.world.records()
    } - sound.played  # what another case of this test wrote
    breaks(sound)
    assert promise in sound.broken(others)


def test_a_gate_that_forgot_its_trust_is_caught(sound: Tenant) -> None:
    """The check fails if the gate's state has lost the agents' scores."""
    kept = [entry for entry in sound.state() if entry[1] != trust.ENTRY]
    _, broken = check_level_invariants(sound.world.records(), kept)
    assert "agents have no trust, or nobody has" in broken
