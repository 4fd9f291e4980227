"""The client for monitoring systems, which report incidents that the gate cannot see itself.

For example, a system that notices a duplicate refund calls `Monitor.report`. The agent then loses its autonomy level at
once.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from sluicegate.clients.signing import SigningClient
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.events import Incident
from sluicegate.schemas.ids import derive_id
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.contract.topics import INCIDENTS
from sluicegate.streams.keys.folder import load_monitor_signer
from sluicegate.streams.keys.identity import Signer

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

MONITOR: Final = "monitor"
CHARS_MAX: Final = 4_000
"""The longest kind or note."""


class Monitor(SigningClient):
    """The client of one monitoring system. Call `close` at the end, or use it in a `with` block.

    Args:
        settings: Where Kafka and the keys are.
        monitor_id: The name under which incidents are signed.
        user: The Kafka login.
        signer: Signs for the monitor; by default its key on this machine.

    Raises:
        BadInput: This machine has no key for the monitor.
        LoginRefused: Kafka refuses the login.
        Unavailable: Kafka does not answer.

    Example:
        ```python
        with Monitor(Settings()) as monitor:
            monitor.report("supporter", "wrong-refund", "refunded order o-1 twice")
        ```
    """

    def __init__(
        self, settings: Settings, monitor_id: str = MONITOR, *, user: str = MONITOR, signer: Signer | None = None
    ) -> None:
        super().__init__(settings, user, signer or load_monitor_signer(settings, monitor_id))

    def report(
        self, agent_id: str, kind: str, note: str, job_id: str | None = None, incident_id: str | None = None
    ) -> str:
        """Report an incident of an agent, which loses its autonomy level at once.

        Args:
            agent_id: The agent that caused it.
            kind: Your own short name for it, such as `wrong-refund`.
            note: What happened.
            job_id: The job that caused it, if that is known.
            incident_id: Give your own to report the same incident again without counting it twice.

        Returns:
            The id of the incident.

        Raises:
            BadInput: The kind or the note is empty, or longer than 4,000 characters.
            NotPermitted: Kafka does not let this login write.
            Unavailable: Kafka does not answer.
        """
        for name, text in (("kind", kind), ("note", note)):
            if not text.strip() or len(text) > CHARS_MAX:
                raise BadInput(f"the {name} of an incident must have 1 to {CHARS_MAX} characters")
        now_ms = wall_clock.now_ms()
        record_id = incident_id or derive_id("incident", agent_id, kind, note, job_id or "", now_ms)
        event = Incident(incident_id=record_id, agent_id=agent_id, job_id=job_id, kind=kind, note=note)
        self._write(INCIDENTS, agent_id, event, record_id, now_ms)
        return record_id
