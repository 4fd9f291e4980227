"""Workflow runs alongside the load of the crash test. Their jobs must meet the same invariants as all others."""

from __future__ import annotations

from typing import Final

from sluicegate.clients.runs import Runs
from sluicegate.streams.settings import Settings
from tests.support.crashes.crash_load import TOPICS, TRIGGER, Load, agent_names, get_output_kind, payload_of

STEPS: Final = ("first", "second", "third")
"""The action steps of a run that needs no approval."""


class WorkflowLoad:
    """Begins runs as the load goes on; each payload is that of a job of the load that reads, with a clean output."""

    def __init__(self, settings: Settings, count: int, load: Load) -> None:
        self.count, self.begun, self.ended = count, 0, 0
        self._load = load
        kinds = {number: TOPICS[number % len(TOPICS)] for number in range(load.intents)}
        self._numbers = [
            number for number, kind in kinds.items() if (kind, get_output_kind(number)) == ("read", "clean")
        ]
        self._client = Runs(settings, agent_names()[0]) if count else None

    @property
    def over(self) -> bool:
        """Whether all runs have begun and ended."""
        return self.ended >= self.count

    def begin(self, share: float) -> None:
        """Begin as many runs as belong to this share of the load; their jobs count among those submitted."""
        while self._client is not None and self.begun < min(self.count, int(self.count * share * 1.2) + 1):
            number = self._numbers[self.begun % len(self._numbers)]
            run_id = f"run-{self.begun}"
            payload = {**payload_of(number, self._load.intents), "asked": False}
            self._client.begin(TRIGGER, payload, run_id=run_id)
            self.begun += 1

    def jobs(self) -> dict[str, int]:
        """The jobs of all runs, each with the number of the load whose payload it has."""
        numbers = {f"run-{run}": self._numbers[run % len(self._numbers)] for run in range(self.begun)}
        return {f"{run}/{step}/1": number for run, number in numbers.items() for step in STEPS}

    def close(self) -> None:
        """Close the connection."""
        if self._client is not None:
            self._client.__exit__()
