"""Read recorded intents from a file, so that `policy impact` can show what a policy would decide about them.

The file has a list in YAML or JSON, or one intent on each line (JSON Lines):

    {"job_id": "j-1", "agent_id": "support-bot", "topic": "job.refund", "payload": {"amount": 20}}
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Annotated, Final

import msgspec
from pydantic import Field

from sluicegate.files.faults import Fault
from sluicegate.files.models import validate_source
from sluicegate.files.reading import read_lines, read_source
from sluicegate.files.source import INTEGER_MAX, Source
from sluicegate.policies.parsing.faults import PolicyFaults
from sluicegate.policies.rules.intents import IntentDocument

RECORDED_MAX: Final = 200_000
"""How many intents one file may hold."""
LIST_SUFFIXES: Final = (".yaml", ".yml")


class RecordedIntent(IntentDocument):
    """An intent and its time at the gate in milliseconds since the epoch, if known."""

    at_ms: Annotated[int, Field(ge=0, le=INTEGER_MAX)] | None = None


def read_recorded(file: str, text: str) -> list[RecordedIntent]:
    """Return the intents in a file's text, in order. Raises PolicyFaults with the line of every fault.

    Files ending in `.yaml` or `.yml`, and texts beginning with `[`, have a list. In other files each line is the JSON
    of one intent. An agent may use a job id only once, because the gate does not judge a repeated id again.
    """
    is_list = file.endswith(LIST_SUFFIXES) or text.lstrip()[:1] == "["
    intents: list[RecordedIntent] = []
    faults: list[Fault] = []
    lines: dict[tuple[str, str], int] = {}
    for source in _iter_list_entries(file, text) if is_list else read_lines(file, text):
        line = source.lines_above + source.get_line(())
        intent = validate_source(source, RecordedIntent)
        if intent is not None:
            first_line = lines.setdefault((intent.agent_id, intent.job_id), line)
            if first_line != line:
                message = (
                    f"job `{intent.job_id}` of agent `{intent.agent_id}` is listed twice, first in line {first_line}"
                )
                source.add_fault(("job_id",), message, "remove one of them")
            intents.append(intent)
        faults += source.faults
        if len(lines) > RECORDED_MAX:
            faults.append(Fault(file, line, 1, "", f"more than {RECORDED_MAX} intents", "split the file"))
            break
    if not intents and not faults:
        faults.append(Fault(file, 1, 1, "", "the file has no intents", "write at least one"))
    if faults:
        raise PolicyFaults(faults)
    return intents


def _iter_list_entries(file: str, text: str) -> Iterator[Source]:
    """Yield each list entry as its own source, or one source without a root if the file cannot be read."""
    list_source = read_source(file if file.endswith(LIST_SUFFIXES) else f"{file}.json", text, "list")
    if list_source.root is None or list_source.faults:
        failed = Source(file)
        failed.faults = [msgspec.structs.replace(fault, file=file) for fault in list_source.faults]
        yield failed
        return
    for node in list_source.root.value:
        source = Source(file)
        if node.kind == "map":
            source.root = node
        else:
            source.add_fault_at(node.line, node.column, node.text, "an intent must be a mapping", "write `job_id: ...`")
        yield source
