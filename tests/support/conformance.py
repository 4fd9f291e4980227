"""The script that the conformance suite gives each adapter's driver, and what the driver reports.

A driver is `conformance_NAME.run(calls, gate, folder)`. A scripted model makes the calls one after another, with the
real framework. With ``gate`` None, no code of Sluicegate takes part.
"""

from __future__ import annotations

from typing import Any, NamedTuple


class Gate(NamedTuple):
    """Where the door is. A tool's topic is `job.GROUP.TOOL`."""

    url: str
    token: str
    group: str


class Call(NamedTuple):
    """The model calls ``tool`` with `{"value": argument}`, and the tool returns ``output``.

    Both are JSON values, but may hold half a surrogate pair, and ``output`` NaN. With an ``attachment`` (media type and
    content), ``output`` is a text, and the tool returns both in the framework's own types. If it ``fails``, ``output``
    is the text of an error, which the tool gives in the way that lets the framework's run go on.
    """

    argument: Any
    output: Any
    attachment: tuple[str, bytes] | None = None
    fails: bool = False
    tool: str = "echo"


class Seen(NamedTuple):
    """What the tool got (None if it did not run) and what the model read, in full.

    They are texts that show types and the order of keys, and have no ids or times that differ between two runs.
    """

    tool_got: str | None
    model_read: str
