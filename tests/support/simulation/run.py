"""Simulates the whole system from a seed, and shrinks a history that breaks an invariant.

    python tests/support/simulation/run.py 17         run seed 17, and print its history
    python tests/support/simulation/run.py 0 500      run the seeds from 0 to 499

A seed chooses about sixty actions of agents, workers, reviewers and operators (`simulation_actors.py`), the moments at
which processes stop or crash, and how much time passes. The invariants (`simulation_checks.py`) are checked after every
action. Then all processes come back, and weeks pass in which nobody but the auditors does anything. After that, every
job and request must have ended, a new job must run, and the log and the proofs of its jobs must verify.
"""

from __future__ import annotations

import random
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing
from typing import Any, Final, NamedTuple

from sluicegate.policies.snapshot.compile import CompiledPolicy
from sluicegate.processors.base.control import load_policy
from sluicegate.processors.reports.replay import LogReplay
from sluicegate.schemas.ids import WORKFLOW
from sluicegate.text.progress import Progress
from tests.support.engines.memory_faults import Faults
from tests.support.simulation.actors import Action, Actors
from tests.support.simulation.checks import Checks, Violation, require
from tests.support.simulation.tenant import (
    AGENTS,
    APPROVAL_TERMS,
    BYSTANDER,
    MODEL_RULES,
    PEOPLE,
    POLICIES,
    PROCESSES,
    SimulatedTenant,
)
from tests.support.worlds.tree_world import SignedLog, verify_as_stranger
from tests.support.worlds.world import CODEC

ACTIONS_PER_SEED: Final = 60
DAY_SEC: Final = 86_400
WAITS_SEC: Final = (1, 1, 10, 10, 40, 40, 70, 130, 400, 4_000, DAY_SEC, 3 * DAY_SEC, 8 * DAY_SEC, 35 * DAY_SEC)
QUIET_WEEKS_MAX: Final = 12
"""Everything must end within this time. A workflow may wait a week for a worker at each attempt of each step."""
CRASH_RATE: Final = 0.03
"""The probability that a processor crashes between two effects of a transaction."""


class Setup(NamedTuple):
    """How a tenant begins."""

    policy: str
    has_outside_auditor: bool
    """Whether the log is also verified without keys, and proofs are checked. That takes longer than the rest."""


class Failure(NamedTuple):
    """A violation, and the actions that lead to it."""

    violation: Violation
    history: list[Action]


class Simulation:
    """One tenant, to which actions are applied. Every method raises Violation."""

    def __init__(self, setup: Setup) -> None:
        self.tenant = SimulatedTenant(setup.policy)
        self._has_outside_auditor = setup.has_outside_auditor
        self.actors = Actors(self.tenant)
        self.checks = Checks(self.actors)

    def apply(self, action: Action) -> None:
        seed, tenant = action.fault_seed, self.tenant
        tenant.faults = Faults(seed=seed, rates={"crash": CRASH_RATE}, shuffled=True) if seed else Faults()
        try:
            getattr(self.actors, action.name)(*action.arguments)
            tenant.settle(action.rounds)
            if action.rounds is None:
                tenant.pass_time(0)
        except Exception as error:
            raise Violation("no input stops a processor", repr(error)) from error
        self.actors.read_log()
        self.checks.check(is_idle=action.rounds is None and not tenant.stopped)

    def do(self, name: str, *arguments: Any) -> None:
        self.apply(Action(name, arguments))

    def finish(self) -> None:
        """Bring everything back, let weeks pass, and check what must hold at the end."""
        for process in sorted(self.tenant.stopped):
            self.do("restart", process)
        self.do("set_pool_writable", True)
        for scope in self.tenant.state().pauses:
            self.do("command", "resume", scope)
        for run_id in sorted(self.checks.open_runs):
            self.do("steer_workflow", run_id, "resume")
        self._check_bystander_works()
        for _ in range(QUIET_WEEKS_MAX):
            self._answer_audits()
            if not self.checks.list_unfinished():
                break
            self.do("wait", 8 * DAY_SEC)
        self.do("wait", 120)
        self.checks.check_everything_ended()
        self._check_evidence()
        self._check_impact()

    def _check_bystander_works(self) -> None:
        self.do("submit", "probe", BYSTANDER, "job.probe.plain")
        self.do("take", "probe")
        self.do("finish", "probe", "ok")
        outcomes = [one.outcome for key, one in self.checks.submissions.items() if key[:2] == (BYSTANDER, "probe")]
        require(outcomes == ["succeeded"], "nobody stops the work of others", outcomes)

    def _answer_audits(self) -> None:
        """An audit never expires: it is escalated until somebody answers it."""
        for state in list(self.tenant.requests.open_requests.values()):
            for person in reversed(PEOPLE):
                if state.is_open and state.opened_event.kind == "audit":
                    self.do("decide", state.opened_event.job_id, "audit", person, "correct")

    def _check_impact(self) -> None:
        """Replay the log as `policy impact` does, with the policy that was active at each moment."""
        tenant = self.tenant

        def get_policy(control_offset: int) -> CompiledPolicy:
            active = tenant.states[control_offset].active
            assert active is not None
            return load_policy(active)

        replay = LogReplay(tenant.records(), CODEC, tenant.keys, get_policy)
        replay.run(Progress())
        decided = [one for one in self.checks.submissions.values() if one.decision is not None]
        counted = len(replay.in_period) + replay.skipped.total()
        require(counted == len(decided), "`policy impact` counts each judged job once", (counted, len(decided)))
        different = [job for job in replay.in_period if job.before != job.after]
        require(not different, "`policy impact` asks the same questions as the gate", different[:1])

    def _check_evidence(self) -> None:
        faults = self.tenant.verify().faults
        require(not faults, "`verify` is clean", faults[:3])
        if not self._has_outside_auditor:
            return
        with closing(SignedLog(self.tenant)) as log:
            faults = verify_as_stranger(log.records).faults
            require(not faults, "`verify` is clean for an auditor without keys", faults[:3])
            for agent, job_id in sorted({key[:2] for key in self.checks.submissions}):
                proof_faults = log.check(job_id, agent).faults
                require(not proof_faults, "the proof of a job verifies", f"{job_id}: {proof_faults}")


class Chooser:
    """Chooses the next action. Most choices fit what is waiting, so that jobs get far; some come late or by mistake."""

    def __init__(self, dice: random.Random, simulation: Simulation) -> None:
        self._dice, self._actors, self._tenant = dice, simulation.actors, simulation.tenant
        self._checks, self._count = simulation.checks, 0
        weights: dict[Callable[[], tuple[Any, ...]], int] = {self._submit: 14, self._decide: 20, self._take: 16}
        weights |= {self._finish: 12, self._wait: 12, self._retry: 4, self._cancel: 4, self._answer_for_user: 3}
        weights |= {self._command: 5, self._erase: 3, self._workflow: 4, self._publish: 3, self._restart: 5}
        weights |= {self._rare: 3, self._model: 10}
        # Each seed leaves some kinds of action out and stresses others, so that rare combinations get their turn.
        self._weights = {move: weight * dice.choice((0, 1, 1, 1, 1, 3)) for move, weight in weights.items()}
        self._weights[self._submit] = weights[self._submit]
        self._race_rate = dice.choice((0, 0.2, 0.5))

    def choose(self) -> Action:
        (move,) = self._dice.choices([*self._weights], [*self._weights.values()])
        name, *arguments = move()
        rounds = self._dice.choice((0, 0, 1, 2)) if self._dice.random() < self._race_rate else None
        return Action(name, tuple(arguments), rounds, self._dice.randrange(1, 10_000) * (self._dice.random() < 0.4))

    def _pick(self, *options: Any) -> Any:
        return self._dice.choice(options)

    def _pick_job(self) -> str:
        job_ids = [key[1] for key, one in self._checks.submissions.items() if one.outcome is None]
        own_ids = [job_id for job_id in job_ids if job_id in self._actors.jobs]
        return str(self._pick(*own_ids * 3, *list(self._actors.jobs)[-3:], "unknown"))

    def _submit(self) -> tuple[Any, ...]:
        self._count += 1
        rule = self._pick(*APPROVAL_TERMS, "one", "one", "free", "free", "free", "never")
        ending = "own" if rule == "user" else self._pick("plain", "plain", "again", "own", "once")
        options = [
            name for name, rate in (("claim", 0.4), ("user", 0.8), ("for-mia", 0.15)) if self._dice.random() < rate
        ]
        options = [name for name in options if ending == "own" or name == "for-mia"]
        return "submit", f"j{self._count}", self._pick(*AGENTS, AGENTS[0]), f"job.{rule}.{ending}", *options

    def _retry(self) -> tuple[Any, ...]:
        return "submit_again", self._pick_job(), *self._pick((), (), (), ('{"n":2}',))

    def _cancel(self) -> tuple[Any, ...]:
        return "cancel", self._pick_job()

    def _answer_for_user(self) -> tuple[Any, ...]:
        asking = [
            key[1] for key, one in self._checks.submissions.items() if one.decision and one.decision.asks == "user"
        ]
        job_id = self._pick(*asking[-2:] * 3, self._pick_job())
        return "answer_for_user", job_id, self._pick("confirmed", "confirmed", "prompted", "declined", "nobody")

    def _decide(self) -> tuple[Any, ...]:
        view = self._tenant.requests
        states = [*view.open_requests.values()] * 5 + [*view.closed_requests.values()][-1:]
        if not (requests := [state.request for state in states if state.request is not None]):
            return self._submit()
        request = self._pick(*requests)
        answers = request.choices or ("approve", "approve", "approve", "remember", "remember", "edit", "deny")
        return "decide", request.job_id, request.kind, self._pick(*list(PEOPLE)[:4]), self._pick(*answers)

    def _model(self) -> tuple[Any, ...]:
        view = self._tenant.requests
        if not self._tenant.policies[-1][1].has_probes:
            return self._decide()
        trusted = [score.rule for score in view.people.scores.values() if score.status == "trusted"]
        self._count += 1
        if not trusted and self._dice.random() < 0.5:
            return "train_model", f"t{self._count}", self._pick(*MODEL_RULES)
        if asked := [state.opened_event.job_id for state in view.open_requests.values() if state.awaits_model]:
            answer = self._pick("approve", "approve", "approve", "pass", "error")
            return "answer_as_model", self._pick(*asked[-2:]), answer, self._pick(*["first"] * 12, "second")
        rule = next((name for name in MODEL_RULES if f"/{name}@" in str(trusted)), "one")
        return "submit", f"j{self._count}", self._pick(*AGENTS), f"job.{rule}.own", "user"

    def _take(self) -> tuple[Any, ...]:
        job_ids = [grant.job_id for _, grant in self._actors.grants.values()]
        return ("take", self._pick(*job_ids[-4:])) if job_ids else self._decide()

    def _finish(self) -> tuple[Any, ...]:
        if not (running := self._actors.list_running()):
            return self._take()
        job_id = self._pick(*running).grant.job_id
        report = self._pick("ok", "ok", "ok", "ok", "secret", "secret", "error", "overran", None, None)
        return ("lose_worker", job_id) if report is None else ("finish", job_id, report)

    def _wait(self) -> tuple[Any, ...]:
        return "wait", self._pick(*WAITS_SEC)

    def _command(self) -> tuple[Any, ...]:
        if (pauses := self._tenant.state().pauses) and self._dice.random() < 0.6:
            return "command", "resume", self._pick(*pauses)
        job_scope = f"job:{AGENTS[0]}/{self._pick_job()}"
        scope = self._pick("everything", f"agent:{self._pick(*AGENTS)}", "topic:job.free.*", job_scope)
        return "command", self._pick("pause", "pause", "revoke"), scope

    def _erase(self) -> tuple[Any, ...]:
        jobs = [key[:2] for key in self._checks.submissions][-6:]
        runs = [(agent, run_id) for run_id, agent in self._actors.run_owners.items()]
        everything = (self._pick(*AGENTS, f"{WORKFLOW}order", f"{WORKFLOW}survey"),)
        return "erase", *self._pick(*jobs, *runs[-1:], everything)

    def _workflow(self) -> tuple[Any, ...]:
        if self._checks.open_runs and self._dice.random() < 0.5:
            return (
                "steer_workflow",
                self._pick(*sorted(self._checks.open_runs)),
                self._pick("cancel", "pause", "resume"),
            )
        self._count += 1
        agent, workflow = self._pick(*AGENTS), self._pick("order", "survey")
        if self._count % 2:  # the agent calls the workflow as a tool
            return "submit", f"j{self._count}", agent, f"job.workflow.{workflow}"
        return "start_workflow", f"r{self._count}", agent, workflow

    def _publish(self) -> tuple[Any, ...]:
        return "publish", self._pick(*POLICIES)

    def _restart(self) -> tuple[Any, ...]:
        if self._tenant.stopped and self._dice.random() < 0.7:
            return "restart", self._pick(*sorted(self._tenant.stopped))
        return "stop", self._pick(*PROCESSES)

    def _rare(self) -> tuple[Any, ...]:
        agent, topic = (
            self._pick(*AGENTS),
            self._pick("job.intents", "job.starts", "approval.verdicts", "workflow.triggers"),
        )
        return self._pick(  # type: ignore[no-any-return]  # each option is a tuple
            ("send_garbage", topic, self._pick("bytes", "forged")),
            ("break_glass", self._pick("tom", "rosa"), agent),
            ("delegate", self._pick("rosa", "tom"), self._pick("ken", "rosa")),
            ("report_incident", agent),
            ("set_pool_writable", bool(self._tenant.missing_topics)),
        )


def choose_setup(seed: int) -> Setup:
    dice = random.Random(f"setup {seed}")
    return Setup(dice.choice([*POLICIES, "usual", "usual"]), has_outside_auditor=seed % 10 == 0)


def _run(simulation: Simulation, actions: Iterable[Action]) -> tuple[Violation | None, list[Action]]:
    history: list[Action] = []
    try:
        for action in actions:
            history.append(action)
            simulation.apply(action)
        simulation.finish()
    except Violation as violation:
        return violation, history
    return None, history


def simulate(seed: int) -> tuple[Violation | None, list[Action]]:
    """Run one seed. Return the first violation, or None, and the history up to that point."""
    simulation = Simulation(choose_setup(seed))
    chooser = Chooser(random.Random(seed), simulation)
    return _run(simulation, (chooser.choose() for _ in range(ACTIONS_PER_SEED)))


def _iter_simpler(history: Sequence[Action]) -> Iterator[list[Action]]:
    """Yield the history without ever smaller parts of it, and then with one action's crashes or races left out."""
    size = max(1, len(history) // 2)
    while size:
        yield from ([*history[:at], *history[at + size :]] for at in reversed(range(0, len(history), size)))
        size //= 2
    for at, action in enumerate(history):
        for plainer in {action._replace(fault_seed=0), action._replace(rounds=None)} - {action}:
            yield [*history[:at], plainer, *history[at + 1 :]]


def shrink(setup: Setup, failure: Failure) -> Failure:
    """Return a history that breaks the same rule, and from which no single action can be removed."""
    for candidate in _iter_simpler(failure.history):
        violation, history = _run(Simulation(setup), candidate)
        if violation is not None and violation.rule == failure.violation.rule:
            return shrink(setup, Failure(violation, history))
    return failure


def check_seed(seed: int) -> None:
    """Run one seed. Raises AssertionError with the seed and a shrunk history if it breaks an invariant."""
    violation, history = simulate(seed)
    if violation is None:
        return
    setup = choose_setup(seed)
    shrunk = shrink(setup, Failure(violation, history))
    lines = [f"seed {seed} breaks the rule that {shrunk.violation}", f"the tenant begins as {setup}"]
    lines += [f"the history, shrunk from {len(history)} to {len(shrunk.history)} actions:"]
    lines += [f"  {action}" for action in shrunk.history]
    lines += [f"run it again with: .venv/bin/python tests/support/simulation/run.py {seed}"]
    raise AssertionError("\n".join(lines)) from shrunk.violation.__cause__


if __name__ == "__main__":
    first, *end = map(int, sys.argv[1:])
    for number in range(first, end[0] if end else first + 1):
        check_seed(number)
    if not end:
        sys.stdout.write("".join(f"{action}\n" for action in simulate(first)[1]))
    sys.stdout.write("no invariant is broken\n")
