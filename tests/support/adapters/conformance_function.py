"""The conformance driver of `@gated`. The program around the function stands for the model."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Any

from sluicegate.adapters import Client, gated
from tests.support.adapters.conformance import Call, CallResult, Gate, describe_content


@dataclass(repr=False)
class Attachment:
    """A user-defined class."""

    media_type: str
    content: bytes

    def __repr__(self) -> str:
        return f"Attachment({self.media_type}, {describe_content(self.content)})"


def run(calls: list[Call], gate: Gate | None, folder: Path) -> list[CallResult]:
    return [_run_one(call, gate) for call in calls]


def _run_one(call: Call, gate: Gate | None) -> CallResult:
    got = []

    def tool(value: Any) -> Any:
        got.append(ascii(value))
        if call.fails:
            raise LookupError(call.output)
        return call.output if call.attachment is None else (call.output, Attachment(*call.attachment))

    if gate is None:
        try:
            read = tool(call.argument)
        except LookupError as error:
            read = {"error": {"type": "LookupError", "message": str(error)}}
    else:
        with Client(gate.url, gate.token) as api:
            read = gated(f"job.{gate.group}.{call.tool}", client=api)(tool)(call.argument).output
    return CallResult(next(iter(got), None), ascii(read))
