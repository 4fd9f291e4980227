"""The test kit's gate with a shop whose letters and results go through one scanner."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from typing import Final

from sluicegate.scanners import PromiseScanner
from sluicegate.testing import Gate, Job
from sluicegate.worker.handler.call import Handler

MAIL, READ = "job.shop.send_mail", "job.shop.read"
REFUND, CREDIT, CANCEL, CHANGE = "job.shop.refund", "job.shop.credit", "job.shop.cancel", "job.shop.change"
CONVERSATION: Final = "chat-1"
Jobs = tuple[tuple[str, float | None], ...]
"""The job topic and the amount of each job that has succeeded."""


def build_policy() -> dict[str, str]:
    """Return a policy that allows every job, with the scanner `check` for letters and for results."""
    scanners = [{"name": "check", "timeout_sec": 600}]  # a model is slow on a busy machine
    actions = [
        {"topics": [MAIL], "outbound": ["body"], "scanners": scanners, "lookup": {}},
        {"topics": [READ], "result_scanners": scanners},
        {"topics": [REFUND, CREDIT], "facts": {"amount_usd": "amount"}},
        {"topics": [CANCEL, CHANGE]},
    ]
    rules = [{"id": "all", "match": {"topics": ["job.shop.*"]}, "decision": "allow"}]
    return {"actions.yaml": json.dumps({"actions": actions}), "rules.yaml": json.dumps({"rules": rules})}


def build_promise_scanner(model: str) -> PromiseScanner:
    """Return a scanner that knows one job topic for each kind of promise."""
    return PromiseScanner(model, refund=[REFUND], credit=[CREDIT], cancellation=[CANCEL], change=[CHANGE])


def open_gate(scanner: Handler, recipient: Iterable[str] = (), files: Mapping[str, str] | None = None) -> Gate:
    """Return a gate whose lookup returns this recipient, and whose handlers return their payload."""
    gate = Gate({**build_policy(), **(files or {})}, agents=["support"])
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
