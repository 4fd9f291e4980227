"""Properties of who approves and when, over generated finance policies.

The expectations come from the generated limits and from each payment's true amount, not from the gate's requests.
"""

from __future__ import annotations

import random
from datetime import UTC, datetime, timedelta
from itertools import product
from typing import Any, Final, NamedTuple

from sluicegate.schemas import events as ev
from tests.support.worlds.finance_world import ALLOW, OFFICE, PAY, TEAMS, FinanceWorld, Json, ask, contract, staff

LIMITS: Final = (("treasury", 10_000), ("managers", 500), ("clerks", 100))
RATES: Final = {"USD": 1, "EUR": 2}
SUMS: Final = ("amount_usd_30d", "amount_usd_30d_over_tenant")
STEPS: Final = 12
DAILY_USD_MAX: Final = 700
DAY_MS: Final = 86_400_000


class Payment(NamedTuple):
    """The truth about a job. Its amount is None in a currency without a rate."""

    amount_usd: float | None
    is_unsure: bool


def _is_office_time(at_ms: int) -> bool:
    local = datetime.fromtimestamp(at_ms / 1000, UTC) + timedelta(hours=1)  # Berlin in January
    return local.weekday() < 5 and 9 <= local.hour < 17


def _require(holds: object, rule: str) -> None:
    if not holds:
        raise AssertionError(f"breaks the rule that {rule}")


class Office:
    """One generated policy, and what happens under it."""

    def __init__(self, seed: int) -> None:
        self.dice = dice = random.Random(seed)
        self.teams = {name: [*members] for name, members in TEAMS.items()}
        self.teams[dice.choice(["managers", "treasury"])].append("cleo")
        self.people = sorted({name for members in self.teams.values() for name in members})
        self.has_window, self.has_doubt_layer, self.is_by_contract = (dice.random() < 0.5 for _ in range(3))
        self.payments: dict[str, Payment] = {}
        self.is_renamed = False
        self.daily_sum = {1: "amount_usd_24h", 2: "amount_usd_24h_over_tenant"}.get(seed % 8)
        """The sum that a daily limit tests. With such a limit, payments are small and can wait for days."""
        now = f"2027-01-{dice.choice(['07', '08', '09'])}T{dice.choice(['10:00', '16:58'])}+01:00"
        self.world = FinanceWorld(now, **self._write_policy())

    def _write_policy(self) -> Json:
        dice = self.dice
        keys: Json = {"timeout_sec": dice.choice([3_600, 86_400]), "on_timeout": dice.choice(["approve", "deny"])}
        keys["working_hours"] = dice.random() < 0.3
        if self.daily_sum:
            keys["timeout_sec"] = 7 * 86_400
        routes = [({"amount_usd_above": limit}, queue) for queue, limit in LIMITS]
        limits = [ask(f"above-{match['amount_usd_above']}", match, route=queue, **keys) for match, queue in routes]
        if self.is_by_contract:
            limits = [ask("large", {"amount_usd_above": 100}, **keys)]
        doubt = [ask("unsure", {"confidence_below": 0.7}, route="clerks", **keys)]
        doubt.append(ask("tagged", {"risk_tags": ["urgent"]}, route="clerks", **keys))
        closed = {"match": {"topics": [PAY], "office": False}, "decision": "deny"}
        sums = [{"match": {f"{name}_below": 10**9}, "decision": "allow"} for name in SUMS]
        cap = {"match": {f"{self.daily_sum}_above": DAILY_USD_MAX}, "decision": "deny"}
        return {
            **({"cap": [cap]} if self.daily_sum else {}),
            "limits": [*([] if self.has_doubt_layer else doubt), *limits, ALLOW],
            dice.choice(["doubt", "worry"]): [*(doubt if self.has_doubt_layer else []), ALLOW],
            "other": [closed, *sums] if self.has_window else sums,
            "bundle": {"between": {"office": OFFICE}},
            "contract": contract(*routes),
            "reviewers": staff(self.teams, escalates=True, **{name: {"hours": OFFICE} for name in self.people}),
        }

    def _list_open(self) -> list[str]:
        ended = {event.request_id for event in self.world.events("approval.events", ev.Resolved)}
        opened = self.world.events("approval.events", ev.RequestOpened)
        return [event.job_id for event in opened if event.request_id not in ended]

    def _pay(self) -> None:
        dice, world = self.dice, self.world
        amount, currency = dice.choice([40, 150, 400, 6_000, 60_000]), dice.choice(["USD", "USD", "EUR", "CHF"])
        if self.daily_sum:
            amount, currency = min(amount, 400), "USD"
        claims: Any = dice.choice([{}, {}, {"confidence": 0.2}, {"risk_tags": ["urgent"]}])
        user = dice.choice([None, None, "mona", "tess"])
        job_id = world.pay(dice.choice([amount, f"{amount}.00"]), currency, on_behalf_of=user, **claims)
        self.payments[job_id] = Payment(amount * RATES[currency] if currency in RATES else None, bool(claims))
        not_run = {event.job_id for event in world.events("job.decisions", ev.Closed)}
        not_run |= {other for other in self.payments if other != job_id and world.decision(other).decision == "DENY"}
        total = sum(one.amount_usd or 0 for other, one in self.payments.items() if other not in not_run)
        for name in SUMS if currency in RATES else ():
            _require(world.fact(job_id, name) == total, "totals have the amounts that may run, and no others")

    def act(self) -> None:
        dice, world, waiting = self.dice, self.world, self._list_open()
        kinds = ["pay", "pay", "approve", "approve", "approve", "deny", "wait", "rename"]
        kind = dice.choice([*kinds, "pay", "wait", "wait"] if self.daily_sum else kinds) if waiting else "pay"
        if kind == "pay":
            self._pay()
        elif kind == "wait":
            world.wait(dice.choice([2, 23, 26] if self.daily_sum else [0.1, 2, 25]))
        elif kind == "rename" and not self.is_renamed:
            self.is_renamed = True
            world.rename(dice.choice(LIMITS)[0], "renamed")
        else:
            job_id = dice.choice(waiting)
            for person in dice.sample(self.people, 3):
                world.decide(job_id, "deny" if kind == "deny" else "approve", person)

    def finish(self) -> None:
        """Let everybody approve what is still open, and check all grants."""
        world = self.world
        for job_id in self._list_open():
            world.approve(job_id, *self.people)
        stranded = [job_id for job_id in self._list_open() if world.request(job_id).on_behalf_of != "mona"]
        _require(not stranded, "a request's people can decide it")
        for grant in world.events("job.decisions", ev.Granted):
            is_in_window = _is_office_time(grant.at_ms) and _is_office_time(grant.start_by_ms)
            _require(is_in_window or not self.has_window, "no job starts outside its window")
            self._check_daily_sum(grant)
            if grant.basis[0].kind == "timeout":
                self._check_silence(grant)
            else:
                self._check_approvers(grant.job_id)

    def _check_daily_sum(self, grant: ev.Granted) -> None:
        grants = self.world.events("job.decisions", ev.Granted)
        recent = {one.job_id for one in grants if 0 <= grant.at_ms - one.at_ms < DAY_MS}
        total = sum(self.payments[job_id].amount_usd or 0 for job_id in recent)
        _require(total <= DAILY_USD_MAX or not self.daily_sum, "a daily limit holds when jobs start")

    def _check_silence(self, grant: ev.Granted) -> None:
        life = range(self.world.request(grant.job_id).created_at_ms, grant.at_ms, 60_000)
        _require(sum(map(_is_office_time, life)) >= 15, "silence approves only if somebody was on duty")
        amount_usd = self.payments[grant.job_id].amount_usd
        _require(amount_usd is not None and amount_usd < 1_000, "doubt never lowers the bar")

    def _is_escalated_repeat(self, job_id: str) -> bool:
        """Silence must not approve what a person has denied, so such a request goes to the board at its deadline."""
        request, moves = self.world.request(job_id), self.world.events("approval.events", ev.RequestEscalated)
        is_overdue = any(move.job_id == job_id and move.at_ms >= request.expires_at_ms for move in moves)
        return is_overdue and any(call.outcome == "denied" for call in request.identical_calls)

    def _check_approvers(self, job_id: str) -> None:
        payment, verdicts = self.payments[job_id], self.world.events("approval.events", ev.VerdictAccepted)
        approvers = {one.approver_id for one in verdicts if one.job_id == job_id and one.verdict == "approve"}
        if approvers and approvers.issubset(self.teams["board"]) and self._is_escalated_repeat(job_id):
            return
        _require(approvers.isdisjoint(self.teams["board"]), "a claim makes nobody else eligible")
        for amount_usd in [101, 501, 10_001] if payment.amount_usd is None else [payment.amount_usd]:
            queues = {*[queue for queue, limit in LIMITS if amount_usd > limit][:1], *["clerks"] * payment.is_unsure}
            choices = [*product(*(approvers.intersection(self.teams[queue]) for queue in queues))]
            _require(choices, "doubt never lowers the bar")
            are_different = any(len({*people}) == len(people) for people in choices)
            _require(are_different or not self.has_doubt_layer, "different queues need different people")


def simulate_office(seed: int) -> FinanceWorld:
    """Run one seed. Raises AssertionError with the rule that was broken."""
    office = Office(seed)
    for _ in range(STEPS):
        office.act()
    office.finish()
    return office.world
