"""The test kit's gate with a shop whose letters and results go through one scanner."""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence
from typing import Any, Final

from sluicegate.scanners import PromiseScanner
from sluicegate.testing import Gate, Job
from sluicegate.worker.handler.call import Handler

MAIL, READ = "job.shop.send_mail", "job.shop.read"
REFUND, CREDIT, CANCEL, CHANGE = "job.shop.refund", "job.shop.credit", "job.shop.cancel", "job.shop.change"
CONVERSATION: Final = "chat-1"
Jobs = tuple[tuple[str, float | None], ...]
"""The job topic and the amount of each job that has succeeded."""


def build_policy(names: Sequence[str] = ("check",), result_names: Sequence[str] = ("check",)) -> dict[str, str]:
    """Return a policy that allows every job, with these scanners for letters and for results."""

    def list_scanners(listed: Sequence[str]) -> list[dict[str, Any]]:
        return [{"name": name, "timeout_sec": 600} for name in listed]  # a model is slow on a busy machine

    actions = [
        {"topics": [MAIL], "outbound": ["body"], "scanners": list_scanners(names), "lookup": {}},
        {"topics": [READ], "result_scanners": list_scanners(result_names)},
        {"topics": [REFUND, CREDIT], "facts": {"amount_usd": "amount"}},
        {"topics": [CANCEL, CHANGE]},
    ]
    rules = [{"id": "all", "match": {"topics": ["job.shop.*"]}, "decision": "allow"}]
    return {"actions.yaml": json.dumps({"actions": actions}), "rules.yaml": json.dumps({"rules": rules})}


def build_promise_scanner(model: str) -> PromiseScanner:
    """Return a scanner that knows one job topic for each kind of promise."""
    return PromiseScanner(model, refund=[REFUND], credit=[CREDIT], cancellation=[CANCEL], change=[CHANGE])


def open_gate(scanner: Handler, recipient: Iterable[str] = ()) -> Gate:
    """Return a gate whose lookup returns this recipient, and whose handlers return their payload."""
    gate = Gate(build_policy(), agents=["support"])
    gate.scanner("check")(scanner)
    gate.lookup(MAIL)(lambda _: {"recipient": [*recipient]})
    gate.handles("job.shop.*")(lambda call: call.payload)
    return gate


def send_letter(gate: Gate, body: str, jobs: Jobs = ()) -> Job:
    """Run these jobs, and then submit a letter in the same conversation."""
    for topic, amount in jobs:
        assert gate.submit(topic, {"amount": amount}, correlation_id=CONVERSATION).outcome == "succeeded"
    return gate.submit(MAIL, {"body": body}, correlation_id=CONVERSATION)


def list_marked(job: Job, body: str, kind: str) -> list[str]:
    """Return the words of a letter that the reviewer sees marked with this class."""
    return [body[finding.start : finding.end] for finding in job.findings if finding.kind == kind]
