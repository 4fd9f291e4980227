"""Decide whose job gets a worker's next free slot, so that one agent's backlog does not delay the others. Pure.

The slot goes to the agent that has the fewest running jobs in this worker. Among such agents, it goes to the one that
has waited longest since its last start. An agent that is alone gets all slots.

    >>> queues = {"noisy": ["n1", "n2", "n3"], "quiet": ["q1", "q2"]}
    >>> list(AgentTurns().order(queues, running=["noisy"]))
    ['q1', 'n1', 'q2', 'n2', 'n3']
"""

from __future__ import annotations

import heapq
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from typing import TypeVar

T = TypeVar("T")


class AgentTurns:
    """Remembers in which order the agents with waiting jobs were served."""

    def __init__(self) -> None:
        self._line: dict[str, None] = {}
        """The agents with waiting jobs. An agent goes to the end when it arrives, and when one of its jobs starts."""

    def order(self, queues: Mapping[str, Iterable[T]], running: Iterable[str]) -> Iterator[T]:
        """Yield the waiting jobs of all agents in the order of their turns.

        ``queues`` has each agent's waiting jobs, and ``running`` has the agent of each running job.
        """
        self._line = {agent_id: None for agent_id in (*self._line, *queues) if agent_id in queues}
        counts = Counter(running)
        heap = [(counts[agent_id], rank, iter(queues[agent_id])) for rank, agent_id in enumerate(self._line)]
        heapq.heapify(heap)
        while heap:
            count, rank, jobs = heapq.heappop(heap)
            if (job := next(jobs, None)) is not None:
                yield job
                heapq.heappush(heap, (count + 1, rank, jobs))

    def record_start(self, agent_id: str) -> None:
        """Send an agent to the end of the line."""
        self._line.pop(agent_id, None)
        self._line[agent_id] = None
