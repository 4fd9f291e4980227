"""Constructed journals of a tenant with the demo's agents and rules, for measurements, tests and pictures; seeded."""

from __future__ import annotations

import json
import random
import time
from collections.abc import Iterator
from itertools import count
from typing import Any, Final

from sluicegate.schemas import events as e
from sluicegate.schemas.payload import wrap_unencrypted
from sluicegate.schemas.sealing import NoKeyring
from sluicegate.schemas.titles import Title, TitlePart, seal_title

DAY_MS: Final = 86_400_000
AGENTS: Final = ("supporter", "deployer", "researcher", "cleaner", "apprentice")
PEOPLE: Final = ("ken", "rosa", "mei")
OUTCOME_WEIGHTS: Final = {
    "allowed": 68,
    "failed": 3,
    "denied": 3,
    "refused": 1,
    "quarantined": 2,
    "approved": 17,
    "rejected": 3,
    "expired": 2,
    "timeout": 1,
}
"""Outcomes per 100 jobs. `denied` is by policy, `rejected` by a person; a `timeout` approves."""
REQUEST_OUTCOMES: Final = ("approved", "rejected", "expired", "timeout", "waiting")
RULES_BY_TOPIC: Final = {
    "job.support.refund": ("support-routine/pass-routine-refunds", "support-routine/hold-large-refunds"),
    "job.ledger.transfer": ("money-and-mail/pass-small-transfers", "money-and-mail/hold-large-transfers"),
    "job.mail.send": ("money-and-mail/pass-routine-mail", "money-and-mail/hold-delicate-mail"),
    "job.crm.read": ("change-control/pass-reads", ""),
    "job.deploy.web": ("", "change-control/hold-production-changes"),
}
"""For each topic the rule that allows it and the rule that holds it."""
TITLES: Final = {
    "job.support.refund": "Refund order |o-{}|",
    "job.ledger.transfer": "Transfer to account |Payroll-{}|",
    "job.mail.send": "Send |Your invoice {}| to a customer",
    "job.crm.read": "Read customer |c-{}|",
    "job.deploy.web": "Deploy |checkout| |2.{}| to |production|",
}
_REASONS: Final = {"ALLOW": "This is routine", "REQUIRE_APPROVAL": "This is a person's call", "DENY": "Not permitted"}


class History:
    """Makes the events of jobs that one policy snapshot has judged."""

    def __init__(self, snapshot: str = "v1:5eeded", digest: str = "d" * 64) -> None:
        self._numbers = count(1)
        self._policy = {"policy_snapshot": snapshot, "policy_digest": digest}

    def _event(self, event_class: type[e.Event], at_ms: int, job: dict[str, Any], **overrides: Any) -> e.Event:
        seq = next(self._numbers)
        cause = e.Cause(topic="job.intents", partition=0, offset=seq)
        fields = {
            **job,
            "cause": cause,
            "at_ms": at_ms,
            "seq": seq,
            "control_offset": 0,
            "logic_version": 1,
            **overrides,
        }
        return event_class(**{name: fields[name] for name in event_class.__struct_fields__ if name in fields})

    def job(
        self,
        job_id: str,
        *,
        agent: str = "supporter",
        topic: str = "job.support.refund",
        at_ms: int = 0,
        amount_usd: float | None = None,
        scenario: str = "allowed",
        person: str = "ken",
        rule: str = "",
        waited_ms: int = 40_000,
        title: str = "",
    ) -> list[e.Event]:
        """The events of a job with one of `OUTCOME_WEIGHTS`, or `waiting`. By default it arrived a minute ago.

        In ``title``, text that the agent wrote is enclosed in `|`.
        """
        at_ms = at_ms or time.time_ns() // 1_000_000 - 60_000
        decision: Any = (
            "REQUIRE_APPROVAL" if scenario in REQUEST_OUTCOMES else "DENY" if scenario == "denied" else "ALLOW"
        )
        layer, _, name = (rule or RULES_BY_TOPIC.get(topic, ("", ""))[decision != "ALLOW"] or "other/rule").partition(
            "/"
        )
        job: dict[str, Any] = {
            **self._policy,
            "job_id": job_id,
            "agent_id": agent,
            "topic": topic,
            "tenant": "default",
            "agent_version": "1",
            "job_hash": "h" * 64,
            "pool": "default",
            "retry_safe": False,
            "attempt": 1,
            "reason": _REASONS[decision],
            "request_id": f"r-{agent}-{job_id}" if scenario in REQUEST_OUTCOMES else None,
            "rules": [e.RuleRef(layer=layer, id=name, content_hash="c", decision=decision, reason=_REASONS[decision])],
            "facts": [] if amount_usd is None else [e.Fact(name="amount_usd", value=amount_usd, source="payload")],
        }
        if scenario == "refused":
            refusal = {"subject": "intent", "code": "rate_limited", "message": "too many intents a minute; slow down"}
            return [self._event(e.Refused, at_ms, job, **refusal, incident=False, authenticated=True)]
        if title:
            pieces = tuple(
                TitlePart(text, quoted=bool(index % 2)) for index, text in enumerate(title.split("|")) if text
            )
            job.update(title=seal_title(Title(pieces), NoKeyring(), ""))
        job.update(_describe_conclusions(job, scenario))
        events = [self._event(e.Decision, at_ms, job, decision=decision, mode="enforce")]
        if scenario in REQUEST_OUTCOMES:
            events += self._request({**job, "kind": "intent"}, at_ms, waited_ms, scenario, person)
            at_ms += waited_ms
        if scenario in ("denied", "waiting"):
            return events
        if scenario in ("rejected", "expired"):
            outcome, by = ("denied", f"person/{person}") if scenario == "rejected" else ("expired", "desk")
            return [*events, self._event(e.Closed, at_ms, job, outcome=outcome, by=by, reason=None)]
        events.append(self._event(e.Granted, at_ms, job, grant_id=f"g-{job_id}", start_by_ms=at_ms + 60_000))
        at_ms += 2_000
        if scenario == "quarantined":
            held = {**job, "kind": "output", "request_id": f"o-{agent}-{job_id}", "choice": "release", "rules": []}
            events += self._request(held, at_ms, waited_ms, "approved", person)
            at_ms += waited_ms
        outcome = "failed" if scenario == "failed" else "succeeded"
        return [
            *events,
            self._event(e.Closed, at_ms, job, outcome=outcome, by="outputs", reason=None),
        ]

    def _request(
        self, job: dict[str, Any], at_ms: int, waited_ms: int, scenario: str, person: str
    ) -> Iterator[e.Event]:
        job = {**job, "queue": "ops-approvers", "tier": "high", "expires_at_ms": at_ms + DAY_MS // 6}
        payload = wrap_unencrypted(json.dumps({"id": job["job_id"]}).encode(), b"s" * 16)
        sender = {"origin": "gate", "reply_key": job["agent_id"], "desk": "desk"}
        yield self._event(e.ApprovalRequest, at_ms, job, **sender, payload=payload, created_at_ms=at_ms)
        yield self._event(e.RequestOpened, at_ms, job)
        at_ms += waited_ms
        if scenario in ("approved", "rejected"):
            verdict, reason = (
                ("approve", "Checked with the team") if scenario == "approved" else ("deny", "Not this week")
            )
            yield self._event(
                e.VerdictAccepted, at_ms, job, verdict_id="v", approver_id=person, verdict=verdict, reason=reason
            )
        if scenario != "waiting":
            outcome = {"rejected": "denied", "expired": "expired"}.get(scenario, "approved")
            by = {"expired": None, "timeout": "policy:default"}.get(scenario, person)
            yield self._event(e.Resolved, at_ms, job, outcome=outcome, by=by, waited_ms=waited_ms)


def _describe_conclusions(job: dict[str, Any], scenario: str) -> dict[str, Any]:
    """Return what the gate has read, whom it asks, and the basis of its grant."""
    reading = e.Reading(facts=job["facts"], title=job.get("title"))
    if scenario not in REQUEST_OUTCOMES:
        return {"reading": reading, "basis": [e.Basis(kind="policy")]}
    basis = e.Basis(kind="timeout" if scenario == "timeout" else "reviewers", id=job["request_id"])
    return {"reading": reading, "asks": "reviewers", "basis": [basis]}


def list_agent_names(agents: int) -> list[str]:
    """The demo's agents, then numbered ones."""
    return [*AGENTS, *(f"agent-{number}" for number in range(len(AGENTS), agents))][:agents]


def generate_history(
    jobs: int = 300, waiting: int = 12, agents: int = 5, now_ms: int = 0, history: History | None = None
) -> Iterator[e.Event]:
    """30 days of jobs `j-0`, `j-1`, ...; the last ones are ``waiting``. The first agent has a fifth of them or more."""
    now_ms, history = now_ms or time.time_ns() // 1_000_000, history or History()
    rng = random.Random(27)  # seeded, so that every run measures the same
    names, ended = list_agent_names(agents), jobs - waiting
    scenarios = [*rng.choices(list(OUTCOME_WEIGHTS), list(OUTCOME_WEIGHTS.values()), k=ended), *["waiting"] * waiting]
    for number, scenario in enumerate(scenarios):
        held = scenario in REQUEST_OUTCOMES or scenario == "denied"
        topic = rng.choice([topic for topic, rules in RULES_BY_TOPIC.items() if rules[held]])
        usual = {"job.support.refund": 100, "job.ledger.transfer": 1_000}.get(topic)
        if scenario == "waiting":
            age_ms = 1_800_000 * (jobs - number) // waiting
        else:
            age_ms = 1_800_000 + int(30 * DAY_MS * (ended - number - rng.random()) / ended)
        yield from history.job(
            f"j-{number}",
            agent=names[0] if rng.random() < 0.2 else rng.choice(names),
            topic=topic,
            at_ms=now_ms - age_ms,
            amount_usd=usual and float(round(usual * (rng.uniform(1, 12) if held else rng.uniform(0.05, 0.99)))),
            scenario=scenario,
            title=TITLES[topic].format(number),
            person=rng.choice(PEOPLE),
            waited_ms=min(1_700_000, int(rng.lognormvariate(11.5, 1))),
        )
