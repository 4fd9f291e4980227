"""The tenant of the simulation: the real steps on the in-memory engine, with processes that can stop and crash.

The timer service runs its real schedule, and the key service its real search for requests of erased jobs. Only their
connections to Kafka are replaced.
"""

from __future__ import annotations

import base64
import hashlib
import json
from contextlib import suppress
from functools import cache, lru_cache
from typing import Any, Final, NamedTuple

import yaml
from msgspec.structs import replace

from sluicegate.admin.active_policy import compare_with_active
from sluicegate.policies.snapshot.load import Bundle, parse_bundle
from sluicegate.processors.base.control import load_snapshot_terms
from sluicegate.processors.keys.erased_requests import ErasedRequestFinder
from sluicegate.processors.timers.schedule import Timer, TimerSchedule, may_end_pause
from sluicegate.processors.verify.verifier import PROCESSORS
from sluicegate.schemas import events as ev
from sluicegate.schemas.errors import KeyErased
from sluicegate.schemas.key_ids import job_digits, parse_key_id, to_month
from sluicegate.schemas.sealing import AES_256_GCM, LeafKeyring
from sluicegate.schemas.versions import DETECTOR_VERSION, LOGIC_VERSION
from sluicegate.streams.contract.engine import OutputRecord, Record
from sluicegate.streams.contract.step_settings import StepSettings
from sluicegate.streams.contract.topics import APPLICATIONS, APPROVAL_EVENTS, COMMANDS, REQUESTS, SNAPSHOTS
from sluicegate.streams.control.epochs import compute_commitment, derive_epoch_key
from sluicegate.streams.control.fold import ControlFold
from sluicegate.streams.control.state import ControlState
from sluicegate.streams.views.requests import RequestsView
from sluicegate.testing.tenant import PARTITIONS, ControlSource, person_key
from tests.support.engines.memory_faults import Crashed, Faults, FaultyEngine, FaultyLog
from tests.support.worlds.probe_world import MODEL
from tests.support.worlds.world import CODEC, TENANT, World

AGENTS: Final = ("builder", "buyer")
BYSTANDER: Final = "bystander"
"""An agent that only submits harmless jobs, to see whether others can stop its work."""
PEOPLE: Final = {name: person_key(name) for name in ("rosa", "ken", "mia", "tom", "uma", "vera")}
PROCESSES: Final = (*(processor.name for processor in PROCESSORS), "timers", "keys")
TRANSACTIONS_MAX: Final = 5_000
"""A tenant that is still busy after this many rounds of transactions, with the clock stopped, is in a loop."""
APPROVAL_TERMS: Final[dict[str, dict[str, Any]]] = {
    "one": {"permit": {"uses_max": 2, "lasts_sec": 86_400}, "editable": ["n"]},
    "two": {"thresholds": [{"approve": 2, "deny": 2}]},
    "silent": {"tier": "low", "on_timeout": "approve", "timeout_sec": 100},
    "slow": {"on_timeout": "escalate", "timeout_sec": 3 * 86_400},
    "user": {"user_confirms": "also_high_risk"},
}
"""What the rule for the job topics `job.NAME.*` asks of people."""
MODEL_RULES: Final = ("one", "silent", "user")
FIXED_FILES: Final = {
    "audit-policy.yaml": "audit: { sampling: { rate: 0.25, strategy: stratified }, due_sec: 432000 }",
    "levels.yaml": """
autonomy_levels:
  level_0: { name: new, rules: [ { match: { topics: ["*"] }, decision: allow } ] }
  level_1: { name: proven, rules: [ { match: { topics: ["*"] }, decision: allow } ] }
promotion_criteria:
  { min_successful_actions: 2, max_error_rate: 0.3, review_period_days: 1, requires_human_sign_off: true }
demotion_triggers: [safety_incident, policy_violation]
""",
    "output-policy.yaml": 'rules: [ { id: held, match: { topics: ["*"] }, detect: { ssn: quarantine } } ]',
    "order.yaml": """
name: order
trigger: order
steps:
  reserve: { type: action, topic: job.free.plain, retry: { attempts: 2, backoff_sec: 10 } }
  release: { type: compensate, undoes: reserve, topic: job.free.again }
  sign: { type: approval, reason: an order needs a signature, depends_on: [reserve] }
  ship: { type: action, topic: job.one.plain, depends_on: [sign], timeout_sec: 7200 }
""",
    "survey.yaml": """
name: survey
trigger: survey
timeout_sec: 172800
steps:
  either: { type: parallel, steps: [fast, legal], wait_for: any }
  fast: { type: action, topic: job.free.again, timeout_sec: 600 }
  undo: { type: compensate, undoes: fast, topic: job.free.plain }
  legal: { type: approval, reason: legal agrees }
  rest: { type: wait, wait_sec: 60, depends_on: [either] }
  report: { type: action, topic: job.free.plain, depends_on: [rest] }
""",
}


class Policy(NamedTuple):
    """What differs between the policies of a simulation."""

    free: str = "allow"
    """The decision for `job.free.*`."""
    is_retry_safe: bool = True
    """Whether `job.*.again` may run again after its worker was lost."""
    owner: str = "rosa"
    has_own_jobs: bool = True
    """Whether agents run `job.*.own` themselves."""
    has_second_reviews: bool = False
    asks_once: bool = False
    """Whether an approval can cover the rest of its conversation."""
    has_probes: bool = False
    """Whether reviewers get probes, and a model reviews first under `MODEL_RULES`."""
    settings: tuple[tuple[str, int], ...] = ()


POLICIES: Final = {
    "usual": Policy(),
    "strict": Policy(free="require_approval", asks_once=True, is_retry_safe=False),
    "closed": Policy(free="deny"),
    "new-owner": Policy(owner="ken", has_own_jobs=False),
    "second-reviews": Policy(has_second_reviews=True, asks_once=True),
    "probes": Policy(has_probes=True),
    "probes-and-new-owner": Policy(has_probes=True, owner="ken", has_second_reviews=True),
    "short-memory": Policy(is_retry_safe=False, settings=(("idempotency_window_sec", 2 * 86_400),)),
    "tight": Policy(settings=(("open_requests_max", 2), ("in_flight_max", 3), ("intents_per_min_max", 4))),
}


@cache
def build_bundle(policy: Policy) -> Bundle:
    rules = [
        {"id": name, "match": {"topics": [f"job.{name}.*"]}, "decision": "require_approval", **terms}
        for name, terms in APPROVAL_TERMS.items()
    ]
    rules += [
        {"id": "never", "match": {"topics": ["job.never.*"]}, "decision": "deny"},
        {"id": "twice", "match": {"topics": ["job.free.once"], "done_before": True}, "decision": "require_approval"},
        {"id": "free", "match": {"topics": ["job.free.*"]}, "decision": policy.free},
        {"id": "workflows", "match": {"topics": ["job.workflow.*"]}, "decision": policy.free},
        {"id": "probe", "match": {"topics": ["job.probe.*"]}, "decision": "allow"},
    ]
    # For a worker's tool and for a written file, the gate keeps entries by conversation, which must expire.
    tool = {"tool_definition": json.dumps({"name": "again"})}
    writes = {"effects": {"file": {"kind": "write_path", "optional": True}}, "workspace": "/srv/shop"}
    actions = [
        {"topics": ["job.free.again"], **tool, **({"retry": "safe"} if policy.is_retry_safe else {})},
        {"topics": ["job.*.again"], **({"retry": "safe"} if policy.is_retry_safe else {})},
        {"topics": ["job.*.own"], **writes, **({"run_by": "agent"} if policy.has_own_jobs else {})},
        {"topics": ["job.*.once"], "retry_identity": ["n"]},
    ]
    agents = [
        {"id": name, "owner": policy.owner, "version": "1", "key": {"kind": "hmac"}} for name in (*AGENTS, BYSTANDER)
    ]
    people = [
        {"id": name, "name": name, "public_key": base64.b64encode(key.public()).decode(), "roles": ["commander"]}
        for name, key in PEOPLE.items()
    ]
    documents: dict[str, Any] = {"rules": {"rules": rules}, "actions": {"actions": actions}}
    documents |= {"agents": {"agents": agents}, "reviewers": {"people": people}}
    emergency = {"role": "commander", "max_sec": 3600}
    documents["bundle"] = {"break_glass": emergency, "permits": {"ask_once": policy.asks_once}}
    if policy.has_probes:
        case = {"agent": AGENTS[0], "topic": "job.two.plain", "payload": {"n": 9}, "why": "nine are too many"}
        documents["probes"] = {"probes": {"rate": 0.7, "catch_rate_min": 0.99, "cases": [case]}}
        model = {"id": "screener", "model": "openai:small", "public_key": base64.b64encode(MODEL.public()).decode()}
        documents["reviewers"]["models"] = [model | {"catch_rate_min": 0.5, "probe_rate": 1, "audit_rate": 0.5}]
        for rule in rules:
            rule.update({"first_reviewer": "screener"} if rule["id"] in MODEL_RULES else {})
    if policy.has_second_reviews:
        documents["contract"] = {"approval_queue_policy": {}, "fatigue_controls": {"sampled_second_review_rate": 0.5}}
    return parse_bundle(FIXED_FILES | {f"{name}.yaml": yaml.safe_dump(content) for name, content in documents.items()})


class ErasableKeys(LeafKeyring):
    """Each key is the hash of its id, so that a seed always gives the same log. Real keys are random."""

    def __init__(self) -> None:
        self.erased_at_ms: dict[str, int] = {}
        """When the keys whose ids begin with each text were erased."""

    def leaf(self, key_id: str) -> bytes:
        for prefix, at_ms in self.erased_at_ms.items():
            if any(part.startswith(prefix) for part in _list_parts(key_id)):
                raise KeyErased("erased", at_ms=at_ms)
        return hashlib.sha256(key_id.encode()).digest()

    def is_erased(self, key_id: str) -> bool:
        return any(part.startswith(tuple(self.erased_at_ms)) for part in _list_parts(key_id))


@lru_cache(maxsize=1_024)
def _list_parts(key_id: str) -> list[str]:
    """Return the id of a job's key, also for its held output, and for a workflow step the id of its trigger's key."""
    if not key_id:  # the envelope is not encrypted
        return []
    return [replace(part, request="", trigger=None).text for part in parse_key_id(key_id).parts]


class RecordingLog(FaultyLog):
    """A log that also lists its records in the order of their appending, each with its event if it has one."""

    def __init__(self) -> None:
        super().__init__(partitions=PARTITIONS)
        self.entries: list[tuple[Record, ev.Event | None]] = []

    def append(self, output: OutputRecord, partition: int | None = None) -> Record:
        record = super().append(output, partition)
        self.entries.append((record, CODEC.decode_or_none(record.value)))
        return record


class SimulatedTenant(World):
    """Nothing is processed until `settle` or `pass_time` is called, and never by a process that is ``stopped``."""

    log: RecordingLog
    keys: ErasableKeys

    def __init__(self, policy_name: str) -> None:
        self.keys, self.stopped = ErasableKeys(), set[str]()
        self.requests = RequestsView("texts")
        self.states = {-1: ControlState()}
        """The control state at each control offset."""
        self.policies: list[tuple[int, Policy]] = []
        """Each policy that was activated, after the time of its activation."""
        self.faults = Faults()
        self._state, self._followed = ControlState(), 0
        self._schedule, self._last_fired = TimerSchedule(0), list[Timer]()
        self._finder = ErasedRequestFinder(self.keys.leaf, self._tell_desk)
        self._months: set[str] = set()
        self._start_log()
        self.activate_policy(policy_name)
        key = derive_epoch_key(self.audit_master, 1)
        self.command("epoch", epoch=1, commitment=compute_commitment(key), scale="1")

    def _start_log(self) -> None:
        self.log, self.numbers = RecordingLog(), 0
        self.fold = ControlFold(CODEC, TENANT, dict(self.trusted), load_snapshot_terms)
        self._sources = [ControlSource(self, processor.name) for processor in PROCESSORS]
        self._engines = {
            one.name: FaultyEngine(self.log, APPLICATIONS[one.name], one.bind(CODEC, TENANT, PARTITIONS), source)
            for one, source in zip(PROCESSORS, self._sources, strict=True)
        }
        if self.state().can_upgrade:
            self.command("upgrade", logic_version=LOGIC_VERSION, detector_version=DETECTOR_VERSION)

    # --- what operators do

    def activate_policy(self, name: str) -> None:
        policy = POLICIES[name]
        bundle = build_bundle(policy)
        settings: dict[str, Any] = {"sealing": AES_256_GCM, **dict(policy.settings)}
        fields = compare_with_active(self.state(), bundle, StepSettings(**settings))
        if self.state().find_snapshot(bundle.snapshot_digest, bundle.snapshot_name) is None:
            self.publish(bundle, settings, **fields)
        else:  # as the operator's client does, activate a snapshot that the log has without publishing it again
            names = {"policy_snapshot": bundle.snapshot_name, "policy_digest": bundle.snapshot_digest}
            self.command("activate", **names, settings=json.dumps(settings), **fields)
        self.policies.append((self.log.clock_ms, policy))

    def erase(self, agent_id: str, job_id: str = "") -> None:
        """Erase the keys of one job, or of all jobs of an agent, in this month and the earlier ones."""
        self.state()
        for month in sorted(self._months):
            prefix = f"{TENANT}/{agent_id}/{month}/{job_digits(job_id) if job_id else ''}"
            self.keys.erased_at_ms.setdefault(prefix, self.log.clock_ms)
        self.command("erase", f"job:{job_id}" if job_id else f"agent:{agent_id}", reason="asked to")

    def restart(self, process: str) -> None:
        """Start a process that was stopped. The timer service sends its last firings again, as it may after a crash."""
        self.stopped.discard(process)
        if process == "keys":
            self._finder = ErasedRequestFinder(self.keys.leaf, self._tell_desk)
        for timer in self._last_fired if process == "timers" else ():
            self._fire(timer)

    # --- reading the log

    def state(self) -> ControlState:
        """Let the readers of the log catch up, and return the control state."""
        while self._followed < len(self.log.entries):
            record, event = self.log.entries[self._followed]
            self._followed += 1
            self._months.add(to_month(record.timestamp_ms))
            if record.topic in (COMMANDS, SNAPSHOTS):
                self._state = self.fold(self._state, record)
                self.states[self._state.offset] = self._state
                if record.topic == COMMANDS and may_end_pause(event):
                    self._schedule.wake(record.offset)
            elif isinstance(event, ev.TimerRequest):
                names = (event.owner, record.key, event.key, event.timer_id)
                self._schedule.fold(Timer(*names, event.fire_at_ms, 0, self._followed, event.after_control_offset))
            elif record.topic in (REQUESTS, APPROVAL_EVENTS) and event is not None:
                self.requests.apply(event, record.timestamp_ms)
        return self._state

    def records(self) -> list[Record]:
        return [record for record, _ in self.log.entries]

    def read_state_entries(self, processor: str) -> list[tuple[str, str, bytes]]:
        """Return key, name and value of each entry in a processor's state."""
        state = self.log.group(APPLICATIONS[processor]).state
        return [(key.decode(), *entry) for (_, key), entries in state.items() for entry in entries.items()]

    # --- processing

    def run(self) -> None:
        """Do nothing. The helpers of `World` call this, and the simulation decides itself when processors run."""

    def settle(self, rounds: int | None = None) -> None:
        """Let the processes work until they are idle, or for a number of rounds, with the crashes of ``faults``."""
        for _ in range(TRANSACTIONS_MAX if rounds is None else rounds):
            appended = len(self.log.entries)
            names = [name for name in self._engines if name not in self.stopped]
            is_busy = [self._run_transaction(names.pop(self.faults.choose(len(names)))) for _ in range(len(names))]
            self._run_key_service()
            if not any(is_busy) and len(self.log.entries) == appended:
                return
        assert rounds is not None, "the processors never become idle"

    def _run_transaction(self, name: str) -> bool:
        engine = self._engines[name]
        engine.faults, engine.batch_records = self.faults, self.faults.amount(4)
        effects = self.faults.effects
        with suppress(Crashed):
            engine.run_once()
        engine.restart()
        return self.faults.effects > effects

    def _run_key_service(self) -> None:
        if "keys" not in self.stopped:
            self.state()  # the real service follows the log, so it sees a request that was opened a moment ago
            requests = [state.request for state in self.requests.open_requests.values() if state.request]
            self._finder.check(requests, str(len(self.keys.erased_at_ms)), self.log.clock_ms)

    def _tell_desk(self, event: ev.RequestErased) -> None:
        self.write_unsigned(REQUESTS, event.desk, event)

    def pass_time(self, sec: float) -> None:
        """Move the clock, and fire each timer at its time unless the timer service is stopped."""
        until_ms = self.log.clock_ms + int(sec * 1000)
        self.settle()
        while "timers" not in self.stopped:
            self.state()
            next_ms = self._schedule.peek_next_ms()
            if next_ms is None or next_ms > max(until_ms, self.log.clock_ms):
                break
            self.log.advance(max(0, next_ms - self.log.clock_ms))
            if due := self._schedule.pop_due(self.log.clock_ms):
                for timer in due:
                    self._fire(timer)
                self._schedule.complete(due)
                self._last_fired = due
                self.settle()
        self.log.advance(max(0, until_ms - self.log.clock_ms))

    def _fire(self, timer: Timer) -> None:
        fired = ev.TimerFired(owner=timer.owner, key=timer.key, timer_id=timer.timer_id, fire_at_ms=timer.fire_at_ms)
        self.log.produce(f"timer.fired.{timer.owner}", timer.record_key, CODEC.encode(fired))
