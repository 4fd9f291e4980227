"""The load of `power_rounds.py`: a worker, agents, a reviewer and an operator in one process, until it is killed.

They write to the file `ledger` in the current folder, which does not lose power. A line `ran JOB` is the effect of a
job. Every other line is something that Sluicegate has acknowledged.
"""

from __future__ import annotations

import secrets
import threading
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final

from sluicegate.adapters.function import gated
from sluicegate.clients.agent import Agent
from sluicegate.clients.operator import Operator
from sluicegate.clients.reviewer import Reviewer
from sluicegate.schemas.key_ids import job_key
from sluicegate.streams.contract.wall_clock import now_ms
from sluicegate.streams.keys import folder as keys
from sluicegate.streams.keys.client import create_key_client
from sluicegate.streams.keys.logins import ensure_passwords
from sluicegate.streams.keys.request import Erasure, ErasureResult
from sluicegate.streams.settings import Settings
from sluicegate.worker.runtime import Worker

LIFE_SEC_MAX: Final = 300


def note(ledger: Path, *words: str) -> None:
    with ledger.open("a") as file:
        file.write(" ".join(words) + "\n")


def repeat(action: Callable[[str], object], pause_sec: float) -> None:
    """Call ``action`` with a new name again and again, in a thread."""

    def run() -> None:
        while True:
            action(f"n{secrets.token_hex(6)}")
            threading.Event().wait(pause_sec)

    threading.Thread(target=run, daemon=True).start()


def main() -> None:
    settings, write = Settings(), partial(note, Path("ledger").absolute())
    Worker(settings, "default", {"*": lambda call: write("ran", call.job_id)}).start(LIFE_SEC_MAX)
    agent, reviewer, operator = Agent(settings, "bot"), Reviewer(settings, "ken"), Operator(settings)
    key_service = create_key_client(settings, keys.load_operator_signer(settings, "operator"))

    def submit(topic: str, name: str) -> None:
        job = agent.submit(topic, {"name": name}, job_id=name)
        write("submitted", name)
        job.result(10)

    def review(_: str) -> None:
        for request in reviewer.requests():
            if request.kind == "lost_attempt":
                reviewer.deny(request.request_id, "it may have run")
            elif reviewer.approve(request.request_id, "once").status == "accepted":
                write("approved", request.request_id)

    def operate(name: str) -> None:
        write("paused", operator.command("pause", f"agent:{name}", None))
        keys.create_person_key(settings, name)
        ensure_passwords(settings, [name])
        write("credentials", name)
        kept, erased = (job_key(settings.tenant, "bot", now_ms(), job).text for job in (f"{name}-kept", name))
        write("key", kept, agent.keys.leaf(kept).hex())
        key_service.request(ErasureResult, verb="erase", erasure=Erasure("bot", name, [], "a test"))
        write("erased", erased)

    for topic in ("job.bank.read", "job.bank.pay") * 2:
        repeat(partial(submit, topic), 0.0)
    repeat(gated("job.own.read")(lambda name: write("ran-in-agent", name)), 0.0)
    repeat(review, 0.1)
    repeat(operate, 0.3)
    threading.Event().wait(LIFE_SEC_MAX)


if __name__ == "__main__":
    main()
