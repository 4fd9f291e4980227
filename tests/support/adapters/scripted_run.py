"""One interface to a run of each Python adapter. The frameworks are slow to import, so each has its own module."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import Any

from sluicegate.adapters import Client, gated
from sluicegate.adapters.tools import ToolGate


class Run(ABC):
    """A model calls ``tool`` with ``arguments`` in each of ``turns`` turns, and then repeats what it last read.

    ``saved`` is all that a parked run keeps, and can be pickled. ``options`` are those of the adapter.
    """

    def __init__(
        self, topic: str, tool: Callable[..., Any], arguments: dict[str, Any], turns: int = 1, **options: Any
    ) -> None:
        self.topic, self.tool, self.arguments, self.turns, self.options = topic, tool, arguments, turns, options
        self.saved: Any = None
        self.lookup: Callable[..., Any] | None = None
        """The application's lookup for the tool, if it has one."""

    def add_lookup(self, gate: ToolGate[Any, Any]) -> None:
        if self.lookup is not None:
            gate.lookup("pay")(self.lookup)

    @abstractmethod
    def go(self, wait_sec: float = 10) -> str | None:
        """Begin, or go on from ``saved``. What the model read, or None if the run is parked."""

    @abstractmethod
    def close(self) -> None:
        """Give up the parked run."""


class FunctionRun(Run):
    """The decorator."""

    def go(self, wait_sec: float = 10) -> str | None:
        function = gated(self.topic, wait_sec=0, enforces=self.options.get("enforces", {}).get("pay", ()))(self.tool)
        if self.lookup is not None:
            function.lookup(self.lookup)
        job: Any
        for _ in range(self.turns):
            if self.saved:
                Client().wait(self.saved, wait_sec=wait_sec)
            job = function.resume(self.saved, wait_sec=0) if self.saved else function(**self.arguments)
        self.saved = job.job_id
        return None if job.pending else str(job.text)

    def close(self) -> None:
        Client().withdraw(self.saved)
