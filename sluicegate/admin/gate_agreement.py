"""Check that the running gates have accepted the same commands as this host.

Each host computes the control state from the log, with the operators' keys that it trusts. If a host trusts a key that
the gates do not, it would report a pause although jobs still run. Each acknowledgement of a gate therefore has a
checksum of all commands that the gate has accepted, so that the latest one is enough to notice a difference.
"""

from __future__ import annotations

from contextlib import closing
from typing import TYPE_CHECKING, Final

from sluicegate.admin.reporter import Reporter
from sluicegate.clients.operator import list_group_members
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.events import Acknowledged
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.topics import COMMANDS, DECISIONS
from sluicegate.streams.kafka.client import Tail
from sluicegate.streams.keys.logins import AUDITOR_LOGIN
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.streams.control.state import ControlState
    from sluicegate.streams.settings import Settings

SEARCHED_OFFSETS_MAX: Final = 2_000
"""How much of a gate's journal is searched, both after the latest command and before the journal's end."""


def check_gates_agree(out: Reporter, settings: Settings, state: ControlState) -> None:
    """Compare the state with that of each running gate, and warn of a gate that has not confirmed it.

    Raises:
        BadInput: A gate has accepted other commands.
        Unavailable: Kafka does not answer.
    """
    if settings.enrolment is not None and settings.enrolment.role != "operator":
        out.note("this state was not compared with the gates, because only an operator may list them")
        return
    gates = list_group_members(settings)
    if not gates:
        out.note("no gate is running, so no gate has confirmed this state")
    for gate in gates:
        answer = _find_answer(settings, gate, state)
        if answer is None:
            out.note(f"warning: no answer of gate `{escape_line(gate)}` to the latest command was found; see its log")
        elif answer.accepted_checksum != state.accepted_checksum:
            raise BadInput(
                f"gate `{escape_line(gate)}` has not accepted the same commands as this host, so a pause that you "
                "have sent may not be in force; use the run folder that has created the tenant, and restart the gate "
                "if `keys/operators.json` has changed since its start"
            )


def _find_answer(settings: Settings, gate: str, state: ControlState) -> Acknowledged | None:
    """Return a gate's answer to the state's last command. A gate answers again at each start, and the latest counts."""
    key, codec = f"gate/{gate}".encode(), Codec(get_registry(settings.registry_url))
    with closing(Tail(settings, AUDITOR_LOGIN, (), start={}, once=True)) as tail:
        (partition,) = tail.list_partitions([DECISIONS], key)
        end = tail.fetch_offset_range(*partition)[1]
        after_command = range(tail.offsets_at([partition], state.at_ms).get(partition, end), end)
        for offsets in dict.fromkeys((after_command[-SEARCHED_OFFSETS_MAX:], after_command[:SEARCHED_OFFSETS_MAX])):
            tail.assign({partition: offsets.start})
            values = [record.value for record in tail.read_before({partition: offsets.stop}) if record.key == key]
            for event in map(codec.decode_or_none, reversed(values)):
                if isinstance(event, Acknowledged) and (event.topic, event.control_offset) == (COMMANDS, state.offset):
                    return event
    return None
